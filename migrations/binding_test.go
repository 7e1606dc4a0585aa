package migrations_test

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/migrations"
)

// A role that an earlier release has bound does not get free by losing its row.
func TestUpgradeMarksBoundPublishers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", 135)
	execSQL(t, s.url, s.expand(`CREATE ROLE {bound} LOGIN PASSWORD 'secret'`))
	execSQL(t, s.as("owner"), `SELECT txsvc.declare_topic('orders');
		SELECT txsvc.grant_publish('bound`+s.suffix+`', tenant => 'acme');
		INSERT INTO txsvc.publishers VALUES ('a role that was dropped', 'acme', NULL)`)

	up(t, s.as("owner"), migrations.Core)

	const publish = `SELECT txsvc.publish('orders', 'k', 'x')`
	execSQL(t, s.as("bound"), publish)

	execSQL(t, s.as("owner"), `TRUNCATE txsvc.publishers`)
	_, err := connect(t, s.as("bound")).Exec(t.Context(), publish)
	if err == nil || !strings.Contains(err.Error(), "has lost its binding") {
		t.Errorf("got %v, want a refusal for the lost binding", err)
	}
}

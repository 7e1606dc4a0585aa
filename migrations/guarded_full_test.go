//go:build full || long

package migrations_test

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func TestPublishingThroughUpgradeBehindPooler(t *testing.T) {
	t.Parallel()
	s := newShop(t, lastReleasedSchema)
	publishThroughUpgrade(t, s, s.pooled("publisher"), lastReleasedSchema)
}

// A pooler keeps the sessions of a replica that has stopped.
func TestUpRefusesReplicaBehindPooler(t *testing.T) {
	t.Parallel()
	s := newShop(t, lastReleasedSchema)
	wantRefusalUntilStop(t, s, s.pooled("service"), writeWatermark)
}

// pooled returns a URL that leads through PgBouncer.
func (s site) pooled(role string) string {
	s.t.Helper()
	return pgtest.PgBouncer(s.t, s.as(role), "transaction") + "&default_query_exec_mode=exec"
}

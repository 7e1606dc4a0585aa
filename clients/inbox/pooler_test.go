//go:build full || long

package inbox_test

import (
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Eight consumers share four sessions, and each gets every message.
func TestBehindPgBouncer(t *testing.T) {
	t.Parallel()
	url := pgtest.PgBouncer(t, stacktest.NewDatabase(t), "transaction") + "&default_query_exec_mode=exec"

	s := connect(t, url)
	s.exec(inboxSQL)
	s.exec("CREATE TABLE effects (id text)")
	s.addOld(1000, "15 days")

	const messages = 1500
	var consumers errgroup.Group
	for range 8 {
		conn := connect(t, url).conn
		consumers.Go(func() error {
			for i := range messages {
				_, err := conn.Exec(t.Context(),
					"INSERT INTO effects SELECT $1 WHERE txsvc_inbox.first_time('billing', 'orders', $1)", fmt.Sprint(i))
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := consumers.Wait(); err != nil {
		t.Fatal(err)
	}

	effects, ids := s.count("effects"), s.count("(SELECT DISTINCT id FROM effects) ids")
	if effects != messages || ids != messages {
		t.Errorf("got %d effects of %d messages, want %d of as many", effects, ids, messages)
	}
	s.wantOld(0)
}

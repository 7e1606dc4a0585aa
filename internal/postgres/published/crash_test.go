//go:build full || long

package published_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestServerDiesAfterArchiving: PostgreSQL is killed in the middle of a batch,
// and is back in time for its end. An archived message must not be taken again.
func TestServerDiesAfterArchiving(t *testing.T) {
	t.Parallel()
	// With this delay, only a COMMIT that waits for the disk writes the log.
	stack := stacktest.Private(t, devstack.Options{
		DatabaseOnly:   true,
		PostgresConfig: map[string]string{"wal_writer_delay": "10s"},
	})
	e := pgtest.NewAt(t, stack.DatabaseURL())
	if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{{Name: "plain", Selector: "hash"}}); err != nil {
		t.Fatal(err)
	}

	publish(e, `'plain', 'k', 'visible'`)
	err := e.Store.ArchiveInHalves(t.Context(), []string{"plain"}, take(e, "plain"), time.Now())
	if err != nil {
		t.Fatal(err)
	}

	stack.Postgres().Kill()
	if err := stack.Postgres().Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	await.Success(t, pgtest.Patience, func() error {
		return e.Store.FinishPublished(t.Context(), []string{"plain"}, nil, time.Now(), nil)
	})
	if again, err := takeFrom(e, e.NewReplicaStore(), "plain", 10, toFirstQueue); err != nil || len(again) > 0 {
		t.Errorf("got %q, %v, want nothing to send", bodies(again), err)
	}
}

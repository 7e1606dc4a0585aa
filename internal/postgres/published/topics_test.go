package published_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestOneBatchLeasePerTopic: another replica declares a topic, and has begun a
// batch when this one's turn comes. A second row would let both send the topic.
func TestOneBatchLeasePerTopic(t *testing.T) {
	t.Parallel()
	topic := txn.DeclaredTopic{Name: "new", Selector: "hash"}

	for name, declare := range map[string]func(e *pgtest.Env) error{
		"Declare": func(e *pgtest.Env) error { return e.Store.Declare(e.T.Context(), []txn.DeclaredTopic{topic}) },
		"DeclareMissing": func(e *pgtest.Env) error {
			_, err := e.Store.DeclareMissing(e.T.Context(), topic)
			return err
		},
		"declare_topic": func(e *pgtest.Env) error {
			_, err := e.Pool.Exec(e.T.Context(), `SELECT txsvc.declare_topic('new')`)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.New(t)
			declareOnce := func(when string, err error) {
				t.Helper()
				if got := e.Count(`txsvc.sending`); err != nil || got != 1 {
					t.Errorf("%s: got %d batch leases, %v, want 1", when, got, err)
				}
			}

			other, err := e.Side.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = other.Rollback(t.Context()) }()
			_, err = other.Exec(t.Context(), `SELECT txsvc.declare_topic('new'); UPDATE txsvc.sending SET batch = 1`)
			if err != nil {
				t.Fatal(err)
			}

			done := make(chan error, 1)
			go func() { done <- declare(e) }()
			await.True(t, pgtest.Patience, "the declaration waits", func() bool {
				return e.Count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) > 0
			})
			if err := other.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			declareOnce("beside another replica", <-done)

			e.Exec(`DELETE FROM txsvc.topics`)
			declareOnce("after the topic was retired", declare(e))

			e.Exec(`DELETE FROM txsvc.topics; DELETE FROM txsvc.sending`)
			declareOnce("alone", declare(e))
		})
	}
}

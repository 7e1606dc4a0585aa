//go:build full || long

package localtx_test

import (
	"context"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// shortGrace returns a timing that gives up on a silent database soon after the
// kind's timeout. That timeout can then be long enough for a busy machine.
func shortGrace() txn.Timing {
	timing := txn.DefaultTiming()
	timing.HangGrace = 300 * time.Millisecond

	// The answer "unknown" waits for neither of these.
	timing.ConnectTimeout = pgtest.Patience
	timing.StatementTimeout = pgtest.Patience

	return timing
}

// The network falls silent after COMMIT was sent. The answer is "unknown", and
// a check-back finds the outcome later.
func TestOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		act  pgtest.Action
		want txn.Resolution
	}{"executed": {pgtest.Mute, txn.ResolutionCommit}, "lost": {pgtest.Hold, txn.ResolutionRollback}} {
		for _, kind := range programs {
			t.Run(kind+" "+name, func(t *testing.T) {
				t.Parallel()
				b := newBroken(t, shortGrace())
				a := pgtest.Attempt(kind, "tx-1", pgtest.Order, 2*time.Second)

				var o txn.Outcome
				took := await.Measure(func() { o = b.run(a, tt.act) })
				pgtest.WantKind(t, o, txn.OutcomeUnknown)
				if o.Err == nil || took > 7*time.Second {
					t.Errorf("got %v after %s", o.Err, took)
				}

				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				if resolution, _, err := b.Store.Decide(ctx, a.Message, a.Half); err == nil {
					t.Errorf("Decide without the network: got %v", resolution)
				}

				b.proxy.Heal() // the old session stays open on the server until its timeouts end it
				await.True(t, pgtest.Patience, "resolution", func() bool {
					resolution, _, err := b.Store.Decide(t.Context(), a.Message, a.Half)
					return err == nil && resolution == tt.want
				})
			})
		}
	}
}

// The request with COMMIT is still in the network when its half message is
// answered "rollback". When it arrives, PostgreSQL refuses it.
func TestCommitArrivesAfterTheFence(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"orders", "sql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := newBroken(t, shortGrace())
			a := pgtest.Attempt(kind, "tx-1", pgtest.Order, 2*time.Second)
			pgtest.WantKind(t, b.run(a, pgtest.Hold), txn.OutcomeUnknown)

			b.proxy.Heal()

			// Decide needs a confirmation, and a new connection for it may take
			// longer than ConfirmTimeout.
			await.Success(t, pgtest.Patience, func() error {
				_, err := b.Store.DB.AwaitDurable(t.Context())
				return err
			})

			resolution, _ := b.Decide(a)
			pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

			b.proxy.Release()
			resolution, row := b.Decide(a)
			pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
			if !row.Abandoned || b.Count("orders")+b.Count("notes") != 0 {
				t.Errorf("committed after it was told to roll back: %+v", row)
			}
		})
	}
}

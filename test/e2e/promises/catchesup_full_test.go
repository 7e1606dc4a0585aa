//go:build full || long

package promises

import (
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Release f7d63c5 leaves late messages as half messages, and this program leaves
// them in the outbox. Each program delivers the rows of both, once and in order.
func TestCatchesUpBesideRelease(t *testing.T) {
	t.Parallel()
	released := e2e.BuildRelease(t, "f7d63c5", e2e.Unoptimized)

	for name, stopped := range map[string][]int{"side by side": nil, "only new": {0}, "only old": {1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := e2e.WithCountedKinds(servicetest.NewEnv(t))
			unblock := blockKey(e)
			e.Exec(`UPDATE txsvc.transactions SET attempts = 1 WHERE delivery = 'pending'`) // so that the release does not wait for the head

			current := e.Start().Ready()
			e.Binary = released
			replicas := []*servicetest.Service{e.Start().Ready(), current}

			kinds := []string{"half", "fallback", "outbox"}
			created := 1 + e2e.Load(t, replicas, kinds, 1, 120)
			if got := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE NOT outbox AND id <> 'head'`); got == 0 {
				t.Fatal("the release has left no half message")
			}

			for _, i := range stopped {
				replicas[i].Stop()
				replicas = slices.Delete(replicas, i, i+1)
			}
			unblock()
			created += e2e.Load(t, replicas, kinds, 1, 120)

			if got := e.CheckInOrder(2 * time.Minute); got != created {
				t.Errorf("got %d messages, want %d", got, created)
			}
		})
	}
}

//go:build full || long

package rocketmq

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
)

// TestHeld: among many half messages, Held finds the two that nobody has ended,
// and the number of their check-backs. After twelve check-backs, the broker
// gives up. Held does not return half messages of other groups.
func TestHeld(t *testing.T) {
	t.Parallel()
	f := newFixture(t, impatient(t), transportNative, newCheckbackLog().handle)

	other := newFixture(t, impatient(t), transportNative, nil)
	other.sendHalf(other.message(0))

	want := []txn.Message{f.message(1), f.message(2)}
	for n := range 100 {
		f.end(f.sendHalf(f.message(0)), txn.DecisionCommit)
		if n%50 == 25 {
			f.sendHalf(want[n/50])
		}
	}

	for _, stage := range []struct {
		checks  int
		givenUp bool
	}{{1, false}, {12, true}} {
		var got txn.HeldHalves
		await.Success(t, time.Minute, func() error {
			got = f.client.Held(t.Context())
			checked := len(got.Items) == 2 && got.Items[0].Checks >= stage.checks && got.Items[1].Checks >= stage.checks
			if !checked || got.Items[0].GivenUp != stage.givenUp {
				return fmt.Errorf("got %+v, want two that were asked about %d times", got, stage.checks)
			}
			return nil
		})

		for n, half := range got.Items {
			ignored := cmpopts.IgnoreFields(txn.Message{}, "Properties", "Body")
			if diff := cmp.Diff(want[n], half.Message, ignored); diff != "" {
				t.Errorf("message (-want +got):\n%s", diff)
			}
			if half.Message.Body != nil || time.Since(half.StoredAt) > time.Minute {
				t.Errorf("got a body of %d bytes and the time %s", len(half.Message.Body), half.StoredAt)
			}
		}

		look := txn.HalfScan{Broker: devstack.BrokerName(0), Complete: true}
		if len(got.Brokers) != 1 || got.Brokers[0] != look {
			t.Errorf("got the looks %+v, want %+v", got.Brokers, look)
		}
	}
}

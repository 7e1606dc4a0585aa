//go:build full || long

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNothingLostBehindSeal: a restart does not compare a burst whose seal has
// survived. If the broker loses the seal, the messages before it are repaired.
func TestNothingLostBehindSeal(t *testing.T) {
	t.Parallel()
	stack, databaseURL := stacktest.Lent(t, smallLogFiles)
	r := newRepairFixture(t, stack, databaseURL)
	r.Start().Ready()

	publish := func(from, to int) {
		r.Exec(fmt.Sprintf(`INSERT INTO numbers
			SELECT txsvc.publish('%s', 'key', 'x'), n FROM generate_series(%d, %d) AS n`, r.Topic, from, to))
		r.SettleInOrder(servicetest.RecoverLimit)
	}
	halves := func() int64 {
		n, err := r.MQ.Reader().MaxOffset(t.Context(), "broker-a", "RMQ_SYS_TRANS_HALF_TOPIC", 0)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	publish(1, 1500)
	end := r.logEnd()
	publish(1501, 1510)
	before := halves()
	await.True(t, time.Minute, "two seals follow the burst", func() bool { return halves() >= before+2 })

	// A comparison would miss the message of this row.
	const disguise = `UPDATE txsvc.transactions SET uniq_key = reverse(uniq_key)
		WHERE id = (SELECT id FROM numbers WHERE n = 1500)`
	r.Exec(disguise)
	r.awaitCompared(func() {
		if err := r.stack.Broker(0).Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.startBroker()
	})
	r.assertLosses()
	r.Exec(disguise)

	r.awaitCompared(func() { r.cut(end) })
	r.assertLosses("repaired 10")
	if got := r.SettleInOrder(servicetest.RecoverLimit); got != 1510 {
		t.Errorf("got %d messages, want 1510", got)
	}
}

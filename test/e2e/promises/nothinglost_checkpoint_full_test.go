//go:build full || long

package promises

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNothingLostBehindCheckpoint: a restart does not compare a burst whose
// checkpoint has survived. If the broker loses the checkpoint, the messages before
// it are repaired.
func TestNothingLostBehindCheckpoint(t *testing.T) {
	t.Parallel()
	stack, databaseURL := stacktest.Lent(t, smallLogFiles)
	r := newRepairFixture(t, stack, databaseURL)
	service := r.Start()
	service.Ready()

	publish := func(from, to int) {
		r.Exec(fmt.Sprintf(`INSERT INTO numbers
			SELECT txsvc.publish('%s', 'key', 'x'), n FROM generate_series(%d, %d) AS n`, r.Topic, from, to))
		r.CheckInOrder(servicetest.RecoverLimit)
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
	await.True(t, time.Minute, "two checkpoints follow the burst", func() bool { return halves() >= before+2 })

	// A comparison would miss the message of this row.
	const disguise = `UPDATE txsvc.transactions SET uniq_key = reverse(uniq_key)
		WHERE id = (SELECT id FROM numbers WHERE n = 1500)`
	r.Exec(disguise)
	r.awaitCompared(func() { r.restartUnlisted(service) })
	r.assertLosses()
	r.Exec(disguise)

	r.awaitCompared(func() { r.cut(end) })
	r.assertLosses("repaired 10")
	if got := r.CheckInOrder(servicetest.RecoverLimit); got != 1510 {
		t.Errorf("got %d messages, want 1510", got)
	}
}

// restartUnlisted restarts the broker, and lets it register with the name server only
// after the service has noticed the new run.
func (r *repairFixture) restartUnlisted(service *servicetest.Service) {
	r.T.Helper()

	broker := r.stack.Broker(0)
	if err := broker.Stop(r.T.Context()); err != nil {
		r.T.Fatal(err)
	}
	await.True(r.T, time.Minute, "the service has forgotten the route", func() bool {
		return strings.Contains(service.Log.String(), `"after":"none"`)
	})
	stoppedAt := r.Value(`SELECT floor(extract(epoch FROM now()))::bigint`)

	names := e2e.NewNetwork(r.T, r.Nameservers[0], nil)
	names.Set(true, false)
	r.stack.ReconfigureBroker(0, map[string]string{"namesrvAddr": names.Addr()}, nil)
	defer r.stack.ReconfigureBroker(0, nil, nil)

	started := make(chan error, 1)
	go func() { started <- broker.Start(r.T.Context()) }()
	await.True(r.T, time.Minute, "the repair has begun", func() bool {
		return r.Value(fmt.Sprintf(`SELECT count(*) FROM txsvc.brokers
			WHERE noticed_at BETWEEN to_timestamp(%d) AND now() - interval '300 ms'`, stoppedAt)) == 1
	})

	names.Set(false, false)
	if err := <-started; err != nil {
		r.T.Fatal(err)
	}
}

//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func newCuttableBroker(t *testing.T, brokerConfig map[string]string) cuttableBroker {
	t.Helper()
	stack, databaseURL := stacktest.Lent(t, devstack.Options{BrokerConfig: brokerConfig})
	e := servicetest.NewEnvOn(t, databaseURL, stack.Nameservers())
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  waiting:
    topic: %[1]s
    timeout: 60s
    local: {sql: "SELECT pg_advisory_xact_lock_shared(hashtext(@shard_key)), 1 / (@payload->>'n')::int"}
  ordered:
    topic: %[1]s
    ordered: true
    timeout: 60s
    local: {sql: "SELECT pg_advisory_xact_lock_shared(hashtext('all'))"}
`, e.Topic))
	return cuttableBroker{e, stack}
}

// awaitWaiting waits until this number of local transactions wait for a lock.
func (p cuttableBroker) awaitWaiting(want int) {
	p.T.Helper()
	await.Success(p.T, servicetest.ReadyTimeout, func() (err error) {
		var got int
		err = p.DB.QueryRow(p.T.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event = 'advisory'
			AND query_start < clock_timestamp() - interval '500 ms'`).Scan(&got)
		if err == nil && got != want {
			err = fmt.Errorf("got %d waiting transactions, want %d", got, want)
		}
		return err
	})
}

// awaitOnly waits until the rows of these ids say delivered, and consumers see
// each of them once and no other message.
func (p cuttableBroker) awaitOnly(s *servicetest.Service, ids []string) {
	p.T.Helper()
	await.Success(p.T, 90*time.Second, func() error {
		visible := p.Visible()
		for _, id := range ids {
			if a, err := s.Get(id); err != nil || a.Delivery != "delivered" || len(visible[id]) == 0 {
				return fmt.Errorf("%s: got the delivery %q and %d messages (%v), want it delivered and visible",
					id, a.Delivery, len(visible[id]), err)
			}
		}
		return nil
	})

	if got := p.Check(servicetest.RecoverLimit, servicetest.Scope{Rows: `true`}); got != len(ids) {
		p.T.Errorf("%d transactions are committed, want %d", got, len(ids))
	}
}

// TestAtomicWhenOffsetsAreReused: the broker loses the half messages of
// transactions that wait for a lock, and gives their offsets to the half
// messages of refused transactions. The commits must not end those.
func TestAtomicWhenOffsetsAreReused(t *testing.T) {
	t.Parallel()
	p := newCuttableBroker(t, nil)
	for round, transport := range []string{"native", "library"} {
		p.Transport = transport
		s := p.Start().Ready()
		request := func(name string, i, n int) string { // all have the same size
			return fmt.Sprintf(`{"kind": "waiting", "id": "%s-%d-%d", "shard_key": %q, "payload": {"n": %d}}`,
				name, round, i, name, n)
		}

		release := p.Hold("good")
		before := p.logEnd()
		var answers []<-chan servicetest.Answer
		for i := range 5 {
			answers = append(answers, s.PostInBackground(request("good", i, 1)))
		}
		p.awaitWaiting(5)

		p.cut(before)
		for i := range 5 {
			await.Success(t, servicetest.ReadyTimeout, func() error {
				if a, err := s.Post("/v1/transactions", request("evil", i, 0)); err != nil ||
					a.HTTPStatus != http.StatusUnprocessableEntity {
					return fmt.Errorf("got %d %s (%v), want 422", a.HTTPStatus, a.Raw, err)
				}
				return nil
			})
		}

		release()
		for _, answered := range answers {
			if a := <-answered; a.State != "committed" {
				t.Errorf("%s: got %s, want it committed", transport, a.Raw)
			}
		}

		var ids []string
		for n := range 5 * (round + 1) {
			ids = append(ids, fmt.Sprintf("good-%d-%d", n/5, n%5))
		}
		p.awaitOnly(s, ids)
		s.Stop()
	}
}

// TestNothingLostInPowerCut: a power cut takes the messages that commits have
// made, and leaves their half messages. The rows say delivered, and those of an
// ordered kind have dropped their bodies. The check-backs bring the messages
// back.
func TestNothingLostInPowerCut(t *testing.T) {
	t.Parallel()
	p := newCuttableBroker(t, servicetest.Impatient)
	s := p.Start().Ready()

	release := p.Hold("all")
	var ids []string
	var answers []<-chan servicetest.Answer
	for i := range 10 {
		kind := "waiting"
		key := "all"
		if i%2 == 0 {
			kind = "ordered"
			key = fmt.Sprint(i)
		}
		ids = append(ids, fmt.Sprint(kind, "-", i))
		answers = append(answers, s.PostInBackground(fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"n": 1}}`,
			kind, ids[i], key)))
	}
	p.awaitWaiting(len(ids))

	halvesEnd := p.logEnd()
	release()
	for _, answered := range answers {
		<-answered
	}
	p.awaitOnly(s, ids)

	s.Stop() // so that all rows are marked
	p.stack.Broker(0).Kill()
	p.forgetScans()
	p.cut(halvesEnd)
	if got := len(p.Visible()); got != 0 {
		t.Fatalf("got %d messages after the cut, want 0", got)
	}

	p.awaitOnly(p.Start().Ready(), ids)
	for id, copies := range p.Visible() {
		if got, want := string(copies[0].Body), `{"n": 1}`; got != want {
			t.Errorf("%s: got the body %s, want %s", id, got, want)
		}
	}
}

// forgetScans removes the offsets up to which the broker has scanned its half
// messages. The broker writes them every 5 s, so after a real power cut they
// are older than the lost messages.
func (p cuttableBroker) forgetScans() {
	p.T.Helper()
	for _, name := range []string{"consumerOffset.json", "consumerOffset.json.bak"} {
		path := filepath.Join(p.stack.Dir(), "rocketmq", devstack.BrokerName(0), "store", "config", name)
		if err := os.RemoveAll(path); err != nil {
			p.T.Fatal(err)
		}
	}
}

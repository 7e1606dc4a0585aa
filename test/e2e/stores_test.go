package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
)

// degraded waits until /readyz answers 200 with a failed check of this name and detail.
func (s *service) degraded(name, detail string) {
	s.t.Helper()
	await.Success(s.t, 60*time.Second, func() error {
		response, err := http.Get(s.url + "/readyz")
		if err != nil {
			return err
		}
		a, _ := read(response)
		_, check, found := strings.Cut(a.Raw, `"name":"`+name+`","ok":false`)
		check, _, _ = strings.Cut(check, "}")
		if response.StatusCode != http.StatusOK || !found || !strings.Contains(check, detail) {
			return fmt.Errorf("/readyz: %d %s, want %s degraded with %q", response.StatusCode, a.Raw, name, detail)
		}
		return nil
	})
}

// rocksDBHalves makes a broker store half messages in RocksDB, in a separate topic.
var rocksDBHalves = map[string]string{"transRocksDBEnable": "true", "transWriteOriginTransHalfEnable": "false"}

// TestHalfMessagesInRocksDB: killed processes leave committed half messages that nobody has ended, visible messages whose rows do
// not say so, and half messages without a row. Each committed message is delivered once. With RocksDB, the broker does not copy a
// half message for a check-back.
func TestHalfMessagesInRocksDB(t *testing.T) {
	t.Parallel()
	config := maps.Clone(impatient)
	maps.Copy(config, rocksDBHalves)
	e, stack := newPrivateEnv(t, devstack.Options{BrokerConfig: config})
	for _, point := range []string{"committed", "end-answered", "half-sent"} {
		dying := e.start("TXSVC_FAILPOINT=" + point + "@10").ready()
		dying.postOrders(point+"-", 10)
		dying.awaitDeath()
	}
	s := e.start().ready()
	if got := s.postOrders("whole-", 10); got != 10 {
		t.Errorf("%d of 10 answers say delivered", got)
	}
	if got := e.settle(time.Minute); got < 30 {
		t.Errorf("%d transactions are committed, want 30 at least", got)
	}
	await.Success(t, 30*time.Second, func() error {
		if got := s.metric(`txsvc_checkbacks_total{answer="rollback"`); got < 10 {
			return fmt.Errorf("%v orphans are answered rollback, want 10", got)
		}
		return nil
	})
	// The broker is killed right after some commits. Afterwards it must send check-backs again, and these must double nothing.
	s.postOrders("latest-", 10)
	stack.Broker(0).Kill()
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.ready()
	await.Success(t, 30*time.Second, func() error {
		a, err := s.post("/v1/orders", order("last", "last"))
		if err != nil || a.HTTPStatus != http.StatusCreated {
			return fmt.Errorf("%d %s (%v)", a.HTTPStatus, a.Raw, err)
		}
		return nil
	})
	// RocksDB cannot be read from outside. A check-back about a newer half message shows that the scan has passed the older ones.
	e.leaveOrphan("newest")
	s.awaitAbandoned("newest")
	e.settle(time.Minute)
}

// TestMessageIndexIsOff: the broker's index is off, so the service reads the queues instead. No message is doubled. /readyz
// reports the missing index until it is back.
func TestMessageIndexIsOff(t *testing.T) {
	t.Parallel()
	e, stack := newPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{"messageIndexEnable": "false"}})
	for _, point := range []string{"committed", "end-answered"} {
		dying := e.start("TXSVC_FAILPOINT=" + point + "@10").ready()
		dying.postOrders(point+"-", 10)
		dying.awaitDeath()
	}
	s := e.start().ready()
	if got := e.settle(time.Minute); got < 20 {
		t.Errorf("%d transactions are committed, want 20 at least", got)
	}
	s.degraded("delivery:broker-a", "messageIndexEnable")
	if got := s.awaitLog("index does not know what is in its queues", 1); got != 1 {
		t.Errorf("it was told %d times, want once", got)
	}
	stack.Broker(0).Kill()
	stack.ReconfigureBroker(0, map[string]string{"messageIndexEnable": "true"}, nil)
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	await.Success(t, 2*time.Minute, func() error {
		response, err := http.Get(s.url + "/readyz")
		if err != nil {
			return err
		}
		if a, _ := read(response); !strings.Contains(a.Raw, `"status":"ready"`) {
			return fmt.Errorf("/readyz: %s", a.Raw)
		}
		return nil
	})
	e.settle(recoverLimit)
}

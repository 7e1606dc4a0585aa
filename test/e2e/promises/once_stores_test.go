//go:build full || long

package promises

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOnceWithHalfMessagesInRocksDB: killed processes leave committed half messages
// that nobody has ended, visible messages whose rows do not say so, and half
// messages without a row. Each committed message is delivered once. With
// RocksDB, the broker does not copy a half message for a check-back.
func TestOnceWithHalfMessagesInRocksDB(t *testing.T) {
	t.Parallel()
	config := maps.Clone(servicetest.Impatient)
	maps.Copy(config, e2e.RocksDBHalves)
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{BrokerConfig: config})

	for _, point := range []string{"committed", "end-answered", "half-sent"} {
		dying := e.Start("TXSVC_FAILPOINT=" + point + "@10").Ready()
		e2e.PostOrders(dying, point+"-", 10)
		dying.AwaitDeath()
	}

	s := e.Start().Ready()
	if got := e2e.PostOrders(s, "whole-", 10); got != 10 {
		t.Errorf("%d of 10 answers say delivered", got)
	}
	if got := e.CheckOrders(time.Minute); got < 30 {
		t.Errorf("%d transactions are committed, want 30 at least", got)
	}

	await.Success(t, 30*time.Second, func() error {
		if got := s.Metric(`txsvc_checkbacks_total{answer="rollback"`); got < 10 {
			return fmt.Errorf("%v orphans are answered rollback, want 10", got)
		}
		return nil
	})

	// The broker is killed right after some commits. Afterwards it must send
	// check-backs again, and these must double nothing.
	e2e.PostOrders(s, "latest-", 10)
	stack.Broker(0).Kill()
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.Ready()
	await.Success(t, 30*time.Second, func() error {
		a, err := s.Post("/v1/orders", servicetest.Order("last", "last"))
		if err != nil || a.HTTPStatus != http.StatusCreated {
			return fmt.Errorf("%d %s (%v)", a.HTTPStatus, a.Raw, err)
		}
		return nil
	})

	s.AwaitDelivery("last") // until the hold has ended, requests store no half messages

	// RocksDB cannot be read from outside. A check-back about a newer half
	// message shows that the scan has passed the older ones.
	e2e.LeaveOrphan(e, "newest")
	e2e.AwaitAbandoned(s, "newest")
	e.CheckOrders(time.Minute)
}

// TestOnceWhenIndexIsOff: the broker's index is off, so the service reads the
// queues instead. No message is doubled. /readyz reports the missing index
// until it is back.
func TestOnceWhenIndexIsOff(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewPrivateEnv(t,
		devstack.Options{BrokerConfig: map[string]string{"messageIndexEnable": "false"}})

	for _, point := range []string{"committed", "end-answered"} {
		dying := e.Start("TXSVC_FAILPOINT=" + point + "@10").Ready()
		e2e.PostOrders(dying, point+"-", 10)
		dying.AwaitDeath()
	}

	s := e.Start().Ready()
	if got := e.CheckOrders(time.Minute); got < 20 {
		t.Errorf("%d transactions are committed, want 20 at least", got)
	}

	s.AwaitDegraded("delivery:broker-a", "messageIndexEnable")
	if got := s.AwaitLog("index lacks messages that are in its queues", 1); got != 1 {
		t.Errorf("it was told %d times, want once", got)
	}

	stack.Broker(0).Kill()
	stack.ReconfigureBroker(0, map[string]string{"messageIndexEnable": "true"}, nil)
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	await.Success(t, 2*time.Minute, func() error {
		response, err := http.Get(s.URL + "/readyz")
		if err != nil {
			return err
		}
		if a, _ := servicetest.ReadAnswer(response); !strings.Contains(a.Raw, `"status":"ready"`) {
			return fmt.Errorf("/readyz: %s", a.Raw)
		}
		return nil
	})
	e.CheckOrders(servicetest.RecoverLimit)
}

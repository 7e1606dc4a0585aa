//go:build full || long

package ways

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// storeFirstMessage stores a message in another topic. A broker that has just started
// can need longer for its first message than the product's SendTimeout allows.
func storeFirstMessage(e *servicetest.Env) {
	e.T.Helper()
	await.Success(e.T, servicetest.ReadyTimeout, func() error { return e.AwaitDispatch(e.T.Context(), "broker-a") })
}

// TestTruthfulWhenBrokerIsStopped: a broker that does not answer may still store
// the message, and the answer says so.
func TestTruthfulWhenBrokerIsStopped(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e.UseDeadlines()
	storeFirstMessage(e)
	s := e.Start().Ready()
	e2e.MustSendMessage(e, s, "k", `"body": "before"`, http.StatusCreated)

	stack.Broker(0).Pause()
	r := e2e.MustSendMessage(e, s, "k", `"body": 1`, http.StatusGatewayTimeout)
	if r.Code != "unconfirmed" || len(r.MessageIDs) != 1 || !strings.Contains(r.Detail, "may be stored") {
		t.Errorf("got %s, want unconfirmed with an id, and that it may be stored", r.Raw)
	}

	stack.Broker(0).Resume()
	if got := e2e.AwaitMessages(e, 2)[r.MessageIDs[0]]; len(got) != 1 {
		t.Errorf("message %s is visible %d times, want 1", r.MessageIDs[0], len(got))
	}

	stack.Broker(0).Kill()
	await.Success(t, 20*time.Second, func() error {
		r, err := e2e.SendMessage(e, s, "k", `"body": 1`)
		if err != nil || r.HTTPStatus != http.StatusServiceUnavailable || r.Code != "broker_unavailable" {
			return fmt.Errorf("broker gone: got %d %s (%w), want 503 broker_unavailable", r.HTTPStatus, r.Raw, err)
		}
		return nil
	})

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	e2e.AwaitMessages(e, 2)
	s.Stop()
}

// TestBoundedAsyncMessages sends many messages while the broker does not accept any.
// The service refuses those for which it has no room. When it stops, it sends
// each accepted message once, or logs which ones it could not send.
func TestBoundedAsyncMessages(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e.UseDeadlines()
	storeFirstMessage(e)
	s := e.Start().Ready()
	e2e.MustSendMessage(e, s, "k", `"body": "before"`, http.StatusCreated)

	stack.Broker(0).Pause()
	const clients, each, size, limit = 4, 5, 1000, 10_000
	batch := `"mode": "async", "batch": [` + strings.Repeat(`{"body": 1},`, size-1) + `{"body": 1}]`
	var wg sync.WaitGroup
	var mu sync.Mutex
	accepted := make(map[string]bool)
	refused := 0
	for c := range clients {
		wg.Go(func() {
			for i := range each {
				r, err := e2e.SendMessage(e, s, fmt.Sprint(c, i), batch)
				mu.Lock()
				switch {
				case err != nil:
					t.Error(err)
				case r.HTTPStatus == http.StatusAccepted:
					for _, id := range r.MessageIDs {
						accepted[id] = true
					}
				case r.HTTPStatus == http.StatusServiceUnavailable && r.Code == "overloaded":
					refused++
				default:
					t.Errorf("got %d %s", r.HTTPStatus, r.Raw)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()

	if waiting := s.Metric("txsvc_messages_waiting "); waiting > limit || refused == 0 || len(accepted) < limit {
		t.Errorf("%v messages wait, %d were taken on and %d batches refused, want at most %d to wait",
			waiting, len(accepted), refused, limit)
	}

	s.Signal(syscall.SIGTERM)
	stack.Broker(0).Resume()
	e2e.AwaitExit(s)

	logged := 0
	log := s.Log.String()
	for id := range accepted {
		if strings.Contains(log, id) {
			logged++
		}
	}

	var found map[string][]remoting.Message
	await.Success(t, time.Minute, func() error {
		var err error
		found, err = e2e.MessagesByID(e)
		if err == nil && len(found)+logged < 1+len(accepted) {
			err = fmt.Errorf("%d messages are visible of %d that were taken on, and the log tells of %d",
				len(found)-1, len(accepted), logged)
		}
		return err
	})
	for id, copies := range found {
		if len(copies) != 1 {
			t.Errorf("message %s is visible %d times", id, len(copies))
		}
	}
}

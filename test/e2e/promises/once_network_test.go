//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOnceWhenNetworkFails drops and delays bytes between the service and the broker,
// under load. Every answer is true, and each committed message is visible once.
func TestOnceWhenNetworkFails(t *testing.T) {
	t.Parallel()
	for name, breakIt := range map[string]func(*e2e.Network){
		"replies lost": func(n *e2e.Network) {
			for range 4 {
				n.Set(false, true)
				time.Sleep(500 * time.Millisecond)
				n.Cut()
				n.Set(false, false)
				time.Sleep(time.Second)
			}
		},
		"held and released": func(n *e2e.Network) {
			n.Set(true, false)
			time.Sleep(12 * time.Second)
			n.Set(false, false)
		},
		"held and cut": func(n *e2e.Network) {
			n.Set(true, false)
			time.Sleep(4 * time.Second)
			n.Cut()
			n.Set(false, false)
		},
	} {
		for _, transport := range e2e.Transports {
			if transport == "library" && name == "held and cut" {
				// rocketmq-client-go sends only half messages, and "replies
				// lost" breaks their connection anyway.
				continue
			}
			t.Run(name+"/"+transport, func(t *testing.T) {
				t.Parallel()
				e := servicetest.NewEnv(t)
				e.UseDeadlines()
				e.Transport = transport
				broker, nameserverSetting := e2e.BehindNetwork(e)
				s := e.Start(nameserverSetting).Ready()

				finish := sync.OnceValues(loadService(s, 6))
				defer finish()
				time.Sleep(time.Second)
				// On a busy machine, the first commit may take longer than that.
				s.AwaitMetric(`txsvc_transactions_total{kind="order.create",outcome="committed"}`, 1)

				breakIt(broker)
				time.Sleep(2 * time.Second)
				created, refused := finish()

				e.CheckOrders(40 * time.Second)
				if len(created) == 0 {
					t.Error("no request was answered 201")
				}

				rows := e.Committed()
				for _, id := range created {
					if _, found := rows[id]; !found {
						t.Errorf("%s was answered committed, and is not", id)
					}
				}
				for _, id := range refused {
					if _, found := rows[id]; found {
						t.Errorf("%s was answered 503, and is committed", id)
					}
				}
			})
		}
	}
}

// loadService posts orders with this number of clients until finish is called.
// finish returns the ids that got 201, and those that got 503.
func loadService(s *servicetest.Service, clients int) (finish func() (created, refused []string)) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	var created, refused []string
	stop := make(chan struct{})

	client := func(c int) {
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}

			id := fmt.Sprintf("order-%d-%d", c, n)
			a, err := s.Post("/v1/orders", servicetest.Order(id, id))
			mu.Lock()
			switch {
			case err == nil && a.HTTPStatus == http.StatusCreated:
				created = append(created, id)
			case err == nil && a.HTTPStatus == http.StatusServiceUnavailable:
				refused = append(refused, id)
			default:
				s.T.Errorf("%s: got %d %s (%v), want 201 or 503", id, a.HTTPStatus, a.Raw, err)
			}
			mu.Unlock()
		}
	}

	for c := range clients {
		wg.Go(func() { client(c) })
	}

	return func() ([]string, []string) {
		close(stop)
		wg.Wait()
		return created, refused
	}
}

// TestOnceCannotHoldBeyondTheLease: a proxy acknowledges the END_TRANSACTIONs of one
// replica, and delivers them only after another replica has delivered the
// messages. No client of this broker can prevent the second copies (see
// guarantees.md). They have the same id, and the service counts them.
func TestOnceCannotHoldBeyondTheLease(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.UseDeadlines()
	e.Timing.RecountAfter = 10 * time.Second
	broker, nameserverSetting := e2e.BehindNetwork(e)
	cutOff := e.Start(nameserverSetting).Ready()
	other := e.Start().Ready()

	release := e.Hold("k")
	defer release()
	const load = 5
	var wg sync.WaitGroup
	for i := range load {
		wg.Go(func() {
			a, err := cutOff.Post("/v1/transactions", e2e.SlowRequest(fmt.Sprint("tx-", i), "k"))
			if err != nil || a.State != "committed" || a.Delivery != "pending" {
				t.Errorf("got %s (%v), want a committed transaction whose delivery is pending", a.Raw, err)
			}
		})
	}

	await.Success(t, 10*time.Second, func() error {
		if got := cutOff.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`); got != load {
			return fmt.Errorf("%v half messages are stored", got)
		}
		return nil
	})

	broker.Set(true, false)
	release()
	wg.Wait()

	await.Success(t, 2*servicetest.RecoverLimit, func() error {
		var delivered int
		err := e.DB.QueryRow(context.Background(),
			`SELECT count(*) FROM txsvc.current WHERE delivery = 'delivered'`).Scan(&delivered)
		if err != nil || delivered != load {
			return fmt.Errorf("%d of %d are delivered (%v)", delivered, load, err)
		}
		return nil
	})

	broker.Set(false, false)
	await.Success(t, 60*time.Second, func() error {
		if got := other.Metric("txsvc_duplicates_suspected_total"); got != load {
			return fmt.Errorf("%v duplicates are suspected, want %d", got, load)
		}
		return nil
	})

	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}
	visible := e.Visible()
	if len(visible) != load {
		t.Errorf("%d transactions are visible, want %d", len(visible), load)
	}
	for id, copies := range visible {
		if !strings.HasPrefix(id, "tx-") || len(copies) != 2 {
			t.Errorf("%s is visible %d times, want twice and no others", id, len(copies))
		}
	}
}

package promises

import (
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestRoutedToTheAnsweredQueue(t *testing.T) {
	t.Parallel()
	for _, transport := range e2e.Transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)
			e.Transport = transport
			s := e.Start().Ready()

			a := s.MustPost("/v1/orders", servicetest.Order("", "customer-7"), http.StatusCreated)
			if a.State != "committed" || a.Delivery != "delivered" {
				t.Errorf("got %s, %s, want committed, delivered", a.State, a.Delivery)
			}

			e.CheckOrders(10 * time.Second)
			copies := e.Visible()[a.ID]
			if len(copies) != 1 {
				t.Fatalf("got %d messages, want 1", len(copies))
			}

			m := copies[0]
			if int(m.QueueID) != a.Queue.ID {
				t.Errorf("the message is in queue %d, the answer says %d", m.QueueID, a.Queue.ID)
			}

			wantBody := `{"customer": "customer-7", "currency": "EUR", ` +
				`"items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}`
			if string(m.Body) != wantBody {
				t.Errorf("body: got %s, want %s", m.Body, wantBody)
			}

			for name, want := range map[string]string{
				"KEYS":         a.ID,
				"TAGS":         "created",
				"SHARDING_KEY": "customer-7",
				"TX_ID":        a.ID,
				"TX_KIND":      "order.create",
				"UNIQ_KEY":     a.MessageID,
			} {
				if got := m.Properties.Get(name); got != want {
					t.Errorf("property %s: got %q, want %q", name, got, want)
				}
			}

			if got := e.CheckOrders(10 * time.Second); got != 1 {
				t.Errorf("got %d committed rows, want 1", got)
			}
			s.Stop()
		})
	}
}

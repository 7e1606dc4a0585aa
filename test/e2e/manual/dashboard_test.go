//go:build full || long

package manual

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestDashboard: each query of the Grafana dashboard has a result in a real
// Prometheus that scrapes a busy service.
func TestDashboard(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../deploy/grafana/txsvc.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}

	e := servicetest.NewEnv(t)
	if err := e.MQ.Admin().SetConsumerOffset(t.Context(), devstack.BrokerName(0), "billing-"+e.Group, e.Topic, 0, 0); err != nil {
		t.Fatal(err)
	}
	s := e.Start().Ready()
	prometheus := e2e.StartPrometheus(t, strings.TrimPrefix(s.URL, "http://"))

	fill := strings.NewReplacer("$job", "txsvc", "$__rate_interval", "1m")
	queries := 0
	n := 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries++
			await.Success(t, time.Minute, func() error {
				n++
				s.MustPost("/v1/orders", servicetest.Order(fmt.Sprint("d-", n), "acme"), http.StatusCreated)
				got, err := servicetest.QueryPrometheus(prometheus, fill.Replace(target.Expr))
				if err != nil || got == "" || got == "NaN" {
					return fmt.Errorf("%s: %s: got %q (%v), want a value", panel.Title, target.Expr, got, err)
				}
				return nil
			})
		}
	}

	if queries < 20 {
		t.Errorf("got %d queries, want at least 20", queries)
	}
}

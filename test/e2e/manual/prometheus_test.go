//go:build full || long

package manual

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestPrometheus: promtool accepts the metrics, and a real Prometheus can read them.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	s.MustPost("/v1/orders", servicetest.Order("secret-id", "secret-key"), http.StatusCreated)

	response, err := http.Get(s.URL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	check := await.Command(t, "promtool", "check", "metrics")
	check.Stdin = response.Body
	out, err := check.CombinedOutput()
	response.Body.Close()
	if err != nil {
		t.Errorf("promtool check metrics: %v\n%s", err, out)
	}

	prometheus := e2e.StartPrometheus(t, strings.TrimPrefix(s.URL, "http://"))
	for query, want := range map[string]string{
		`txsvc_transactions_total{kind="order.create",outcome="committed"}`:                  "1",
		`txsvc_deliveries_total{path="half",result="delivered"}`:                             "1",
		`sum(txsvc_queue_messages_total)`:                                                    "1",
		`count(txsvc_stage_seconds_count{kind="order.create"})`:                              "5",
		`http_request_duration_seconds_count{method="POST",route="/v1/orders",status="201"}`: "1",
		`txsvc_build_info`:                      "1",
		`txsvc_in_flight`:                       "0",
		`txsvc_delivery_pending`:                "0",
		`txsvc_delivery_oldest_pending_seconds`: "0",
		`txsvc_duplicates_suspected_total`:      "0",
		`count({__name__=~".+",id!=""})`:        "", // labels must not contain ids or keys
		`count({__name__=~".+",shard_key!=""})`: "",
	} {
		await.Success(t, 20*time.Second, func() error {
			got, err := servicetest.QueryPrometheus(prometheus, query)
			if err != nil || got != want {
				return fmt.Errorf("%s: got %q (%v), want %q", query, got, err, want)
			}
			return nil
		})
	}
}

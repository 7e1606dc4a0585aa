//go:build screenshots

package e2e

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/browser"
)

var screenshots = flag.String("screenshots", "../../docs/console", "where TestScreenshots writes the pictures of docs/operations.md#the-console")

// TestScreenshots takes the documentation's screenshots of the console, with a service under load. Run it with `go test
// ./test/e2e -tags screenshots -run TestScreenshots`.
func TestScreenshots(t *testing.T) {
	if err := os.MkdirAll(*screenshots, 0o755); err != nil { //nolint:gosec // pictures are for everybody
		t.Fatal(err)
	}
	settings := maps.Clone(impatient)
	settings["maxMessageSize"], settings["transactionCheckMax"] = "65536", "15"
	e, _ := newPrivateEnv(t, devstack.Options{BrokerConfig: settings})
	for topic, queues := range map[string]int{"orders": 8, "invoices": 4} {
		if err := e.mq.Admin().CreateTopic(t.Context(), topic, queues); err != nil {
			t.Fatal(err)
		}
	}
	e.config = e.writeConfig(`
kinds:
  order.create: {path: /v1/orders, topic: orders, tag: created, local: {handler: orders}}
  invoice.issue: {topic: invoices, tag: issued, local: {external: {expires_after: 1h}}}
  invoice.print: {topic: invoices, delivery: outbox, body: result, result_limit: 1MiB, local: {sql: "SELECT repeat('x', (@payload->>'size')::int) AS text"}}
`)
	s := e.start().ready()
	for n := range 3 {
		s.mustPost("/v1/transactions", fmt.Sprintf(`{"kind": "invoice.issue", "id": "invoice-%d", "shard_key": "customer-%d", "payload": {}}`, 1041+n, n), http.StatusCreated)
	}
	s.mustPost("/v1/transactions", `{"kind": "invoice.print", "id": "invoice-1040-print", "shard_key": "customer-9", "payload": {"size": 100000}}`, http.StatusCreated)
	stop, stopped := make(chan struct{}), make(chan struct{})
	defer func() { close(stop); <-stopped }()
	go func() {
		defer close(stopped)
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
				_, _ = s.post("/v1/orders", order(fmt.Sprint("order-", 4711+n), fmt.Sprint("customer-", n*n%97))) // failures would show in the screenshots
			}
		}
	}()

	ctx := browser.Start(t)
	do := func(steps ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, steps...); err != nil {
			t.Fatal(err)
		}
	}
	do(chromedp.EmulateViewport(1200, 760), chromedp.Navigate(s.url+"/console"), chromedp.Sleep(40*time.Second)) // the overview shows the last minutes
	for name, shown := range map[string]struct{ path, text string }{
		"overview": {"overview", "Outcomes"}, "queues": {"queues", "orders"}, "half-messages": {"half-messages", "invoice-1041"}, "transaction": {"transactions/invoice-1040-print", "What happened"},
	} {
		do(chromedp.Evaluate[chromedp.Void](`location.hash = "#/`+shown.path+`"; undefined`), chromedp.WaitVisible(chromedp.Search(`//main//*[contains(text(), "`+shown.text+`")]`)))
		if name == "overview" {
			do(chromedp.Sleep(20 * time.Second)) // let the throughput chart collect data points
		}
		for _, colours := range []string{"light", "dark"} {
			feature := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: colours}
			if _, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{feature}}); err != nil {
				t.Fatal(err)
			}
			picture, err := chromedp.Call(ctx, page.CaptureScreenshot, page.CaptureScreenshotParams{Format: "webp", Quality: new(int64(75))})
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(*screenshots, name+"-"+colours+".webp"), picture.Data, 0o644); err != nil { //nolint:gosec // pictures are for everybody
				t.Fatal(err)
			}
		}
	}
}

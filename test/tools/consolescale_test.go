//go:build long

package tools

import (
	"flag"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var consoleRows = flag.Int("console-rows", 10_000_000, "the number of transactions in TestConsoleAtScale")

// fullDay fills each minute of the counts with more names than a service ever
// uses at once.
const fullDay = `INSERT INTO txsvc.activity SELECT date_trunc('minute', now()) - ago * interval '1 minute', name, 100
	FROM generate_series(1, 1500) AS ago, (SELECT 'committed'
		UNION ALL SELECT 'visible:' || 2 ^ n FROM generate_series(1, 22) AS n
		UNION ALL SELECT 'refused:' || n FROM generate_series(1, 10) AS n) AS names (name)`

// whenLoaded is the number of milliseconds from the start of the navigation
// until the page shows no sign of loading.
const whenLoaded = `new Promise((done) => {
	const look = () => (document.querySelector("h1") && ` + isLoaded +
	` ? done(Math.round(performance.now())) : setTimeout(look, 10));
	look();
})`

// TestConsoleAtScale: with ten million transactions, each page loads within a
// second, with its scripts and all its parts.
func TestConsoleAtScale(t *testing.T) {
	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{})
	e.Exec(fmt.Sprintf(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
			queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
		SELECT lpad(n::text, 9, '0'), 'order.create', 'committed', 'tracked', 'key-' || n %% 1000, '%s', '', 'broker-a',
			n %% 4, 'hash', '', n::text, 0, 0, at, at
		FROM generate_series(1, %[2]d) AS n, LATERAL (SELECT now() - (%[2]d - n) * interval '8 ms' AS at) AS a`,
		e.Topic, *consoleRows))
	e.Exec(fullDay)
	e.Exec(`ANALYZE`)

	s := e.Start().Ready()
	s.MustPost("/v1/orders", servicetest.Order("o-1", "acme"), http.StatusCreated)
	c := openConsole(t, s, "UTC")
	c.shows("All is well.")

	for _, p := range []struct{ address, text string }{
		{"overview", "in steps of"},
		{"overview?span=day", "in steps of"},
		{"overview/refused?span=day", "Last seen"},
		{"transactions", "50 transactions"},
		{"transactions?delivery=pending", "No transactions"},
		{"transactions?parked=true", "No transactions"},
		{"transactions?state=rolled_back", "No transactions"},
		{"transactions?shard_key=nobody", "None among the newest"},
		{"transactions/o-1", "no consumer group"},
		{"queues", "keys in"},
		{"consumers", "no consumer group"},
		{"half-messages", "Given up"},
		{"repairs", "None in the last 30 days"},
	} {
		c.do(chromedp.Navigate("about:blank"), chromedp.Navigate(s.URL+"/console#/"+p.address))
		ms, _ := strconv.Atoi(c.value(whenLoaded))
		took := time.Duration(ms) * time.Millisecond

		slowest := c.value(`Math.round(Math.max(...performance.getEntriesByType("resource")
			.filter((r) => r.initiatorType === "fetch").map((r) => r.duration)))`)
		t.Logf("%-32s %s, of which the slowest request of the API took %s ms", p.address, took, slowest)
		if err := c.has(p.text); err != nil || took > time.Second {
			t.Errorf("%s: took %s (%v), want a second at most", p.address, took, err)
		}
	}
}

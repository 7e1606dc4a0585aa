package tools

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// brokenGroup is a consumer that gives each message up until it is fixed.
type brokenGroup struct {
	mu      sync.Mutex
	effects map[string]int // by transaction; nil: it is not fixed
}

func startBrokenGroup(e *servicetest.Env, name string) *brokenGroup {
	e.T.Helper()
	c, err := consumer.NewPushConsumer(consumer.WithGroupName(name), consumer.WithInstance(name),
		consumer.WithNameServer(e.Nameservers), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithMaxReconsumeTimes(0))
	if err != nil {
		e.T.Fatal(err)
	}

	g := &brokenGroup{}
	if err := c.Subscribe(e.Topic, consumer.MessageSelector{}, g.handle); err != nil {
		e.T.Fatal(err)
	}
	if err := c.Start(); err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(func() { _ = c.Shutdown() })

	return g
}

func (g *brokenGroup) handle(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.effects == nil {
		return consumer.ConsumeRetryLater, nil
	}
	g.effects[batch[0].GetProperty("TX_ID")]++
	return consumer.ConsumeSuccess, nil
}

func (g *brokenGroup) fix() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.effects = make(map[string]int)
}

func (g *brokenGroup) hasEffects(want map[string]int) error {
	g.mu.Lock()
	defer g.mu.Unlock()

	if !maps.Equal(g.effects, want) {
		return fmt.Errorf("got the effects %v, want %v", g.effects, want)
	}
	return nil
}

// TestConsoleDeadLetters follows the overview's warning, and replays dead letters in
// each way: from a transaction's page, one from the list, a time range, and all.
func TestConsoleDeadLetters(t *testing.T) {
	rlog.SetLogLevel("error") // before the parallel tests, which read it
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	name := "billing-" + e.Group
	group := startBrokenGroup(e, name)

	wantOpen := func(n int) {
		t.Helper()
		await.Success(t, time.Minute, func() error {
			s.Page("/v1/dead-letters") // reads the new ones
			if got := e.Value(`SELECT count(*) FROM txsvc.dead_letters WHERE replayed_at IS NULL`); got != n {
				return fmt.Errorf("got %d open dead letters, want %d", got, n)
			}
			return nil
		})
	}

	effects := make(map[string]int)
	for i := range 5 { // one after the other, so that their times differ
		id := fmt.Sprint("o-", i+1)
		s.MustPost("/v1/orders", servicetest.Order(id, "acme"), http.StatusCreated)
		wantOpen(i + 1)
		effects[id] = 1
	}
	group.fix()

	c := openConsole(t, s, "Asia/Tokyo")
	replay := func(button, count, reason string) {
		t.Helper()
		c.press(button)
		c.shows("Replay "+count, "The dry run has changed nothing.")
		c.enter(reason)
		c.shows(count + " replayed to " + name)
	}

	c.shows("Consumer group "+name+" has 5 dead letters.", name+" Reads "+e.Topic+" OK 0 – 5")
	c.check("overview-dead-letters")
	c.press("Show dead letters")
	c.shows("5 open dead letters", "o-1 "+e.Topic)
	c.check("dead-letters")

	c.press("o-1")
	c.shows("has given this message up after 1 try", "Replay to "+name, name+" Given up")
	if c.has("Redeliver") == nil {
		t.Error("got the button Redeliver on a dead letter's page, want only the replay")
	}
	c.check("dead-letter")
	replay("Replay to", "1 dead letter", "the address is fixed")
	c.shows(name + " Replayed")
	wantOpen(4)

	// The other steps are made on a phone.
	c.open("consumers/" + name)
	c.shows("4 open dead letters")
	c.press("Replay all")
	c.shows("Replay 4 dead letters")
	c.check("replay-dry-run")
	c.screen(390, 844, "light")
	c.press("Cancel")
	wantOpen(4)

	c.open("consumers/" + name)
	c.shows("4 open dead letters")
	replay("Replay…", "1 dead letter", "one from the list")
	c.shows("3 open dead letters")

	c.press("Choose a time range")
	c.value(`document.querySelector("[name=until]").value = "2020-01-01T09:00:00"`)
	c.press("Show this range")
	c.shows("no open dead letters in this range")

	// The form has whole seconds, which may not separate these dead letters.
	until := e.Value(`SELECT (extract(epoch FROM min(dead_at)) * 1000)::bigint FROM txsvc.dead_letters WHERE replayed_at IS NULL`)
	c.open("consumers/" + name + "?until=" + time.UnixMilli(int64(until)).UTC().Format(time.RFC3339Nano))
	c.shows("1 open dead letter,")
	replay("Replay this range", "1 dead letter", "a range")
	wantOpen(2)

	c.open("consumers/" + name)
	c.shows("2 open dead letters")
	replay("Replay all", "2 dead letters", "the rest")
	c.shows("The group has no open dead letters.")
	c.press("Replayed")
	c.shows("5 replayed dead letters", "Replay again")
	c.check("dead-letters-replayed")

	await.Success(t, 2*time.Minute, func() error { return group.hasEffects(effects) })
	if got := e.Value(`SELECT count(*) FROM txsvc.audit WHERE reason IN ('the address is fixed', 'one from the list', 'a range', 'the rest')`); got != 4 {
		t.Errorf("got %d audit records with the reasons, want 4", got)
	}
	c.open("overview")
	c.shows("All is well.")
}

// TestConsoleConsumerStates: the overview says "All is well" only if txsvc sees that each
// group keeps up. The browser supplies the survey's answers, because a stall takes
// minutes, and an abandoned group a day.
func TestConsoleConsumerStates(t *testing.T) {
	t.Parallel()
	c := openConsole(t, servicetest.NewEnv(t).Start().Ready(), "UTC")
	c.shows("All is well.")

	c.value(`void (window.realFetch = fetch, window.fetch = (path, ...rest) =>
		path === "/v1/consumer-groups" ? Promise.resolve(window.survey()) : realFetch(path, ...rest))`)
	answer := func(groups, detail string) {
		c.value(`void (window.survey = () => Response.json({complete: !` + detail + `, detail: ` + detail + `,
			groups: [` + groups + `].map((g) => ({topics: ["orders"], lag: 31, oldest_seconds: 400, ...g}))}))`)
		c.open("overview")
	}

	const (
		stuck = `{group: "billing", state: "stuck",
			stall: {seconds: 400, topic: "orders", queue: {broker: "broker-a", id: 3}, offset: 1207}},`
		behind       = `{group: "search", state: "ok"},`
		abandoned    = `{group: "legacy", state: "abandoned", oldest_seconds: 900000},`
		broadcasting = `{group: "cache", state: "broadcasting", lag: null},`
		hidden       = `{group: "mail", state: "unknown", lag: null, detail: "broker broker-b does not answer"},`
	)

	for _, step := range []struct{ groups, detail, want string }{
		{stuck, "null", "Consumer group billing is stuck. It is 31 messages behind, and the oldest has waited for 6.7 min."},
		{behind, "null", "Consumer group search is 31 messages behind"},
		{broadcasting, "null", "txsvc cannot see how far broadcasting groups are: cache."},
		{"", `"a proxy hides them"`, "txsvc cannot see whether consumers keep up: a proxy hides them."},
	} {
		answer(step.groups, step.detail)
		c.shows(step.want)
		if c.has("All is well") == nil {
			t.Errorf(`got "All is well" beside %q`, step.want)
		}
	}

	answer(abandoned, "null")
	c.shows("All is well.", "legacy Reads orders Abandoned")

	answer(stuck+behind+abandoned+broadcasting+hidden, `"broker broker-b does not answer"`)
	c.shows("billing is stuck")
	c.check("overview-stuck")
	c.press("Show consumer groups")
	c.shows("txsvc cannot see all consumers.", "Stuck For 6.7 min at offset 1,207 in broker-a:3 of orders")
	c.check("consumer-groups")

	c.value(`void (window.survey = () => new Response("", {status: 500}))`)
	c.open("overview")
	c.shows("txsvc cannot see whether consumers keep up: The service answered 500.")
}

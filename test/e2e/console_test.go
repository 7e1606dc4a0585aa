package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/browser"
)

// holdOverview waits for the overview's next request, and never answers it. Otherwise the page would replace its elements while
// axe-core checks them.
const holdOverview = `new Promise((held) => {
	const real = window.fetch;
	window.fetch = () => { window.fetch = real; held(true); return new Promise(() => {}); };
})`

// fakeLoss answers the console's request for losses in the browser, because other tests use the same broker.
const fakeLoss = `{
	const real = window.fetch, at = "2030-01-31T12:00:00.000000Z";
	const groups = [{group: "billing", topic: "orders", queue: {broker: "broker-a", id: 3}, offset: 90, cut: 60}];
	const loss = {broker: "broker-a", state: "waiting", noticed_at: at, from: at, until: at, missing: 40, without_body: 2, empty_store: true, groups};
	window.fetch = async (path, init) => path === "/v1/losses" ? Response.json({items: [loss]}) : real(path, init);
}; undefined`

// TestConsole uses the console like a person on call, and only with the keyboard: it logs in, looks at the state, finds a message
// that the broker refuses, and asks for another attempt. axe-core checks each page in light and dark colours.
func TestConsole(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	e.config = e.writeConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  payment: {topic: %[1]s, local: {external: {expires_after: 1h}}}
`, e.topic))
	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := newKey(t, file, "on-call", "--scope", "submit,read,read:payload,operate")
	s := e.start("TXSVC_API_KEYS_FILE=" + file).ready()
	for path, body := range map[string]string{
		"/v1/orders": order("o-1", "<b>acme</b>"), "/v1/transactions": `{"kind": "payment", "id": "p-1", "shard_key": "acme", "payload": {}}`,
	} {
		post := s.request(path, body)
		post.Header.Set("Authorization", "Bearer "+key)
		if a, err := s.do(post); err != nil || a.HTTPStatus != http.StatusCreated && a.HTTPStatus != http.StatusAccepted {
			t.Fatalf("got %s (%v), want a transaction", a.Raw, err)
		}
	}
	e.awaitDelivered() // otherwise a late delivered mark could undo the change below
	// Make the row look as if the broker had refused its message for good.
	if _, err := e.db.Exec(t.Context(), `UPDATE txsvc.transactions SET delivery = 'pending', outbox = true, lease_until = 'infinity', last_error = 'too large' WHERE id = 'o-1'`); err != nil {
		t.Fatal(err)
	}

	ctx := browser.Start(t)
	do := func(steps ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, steps...); err != nil {
			text, _ := chromedp.Run(context.WithoutCancel(ctx), chromedp.Evaluate[string](`document.body.innerText`))
			t.Fatalf("%v; the page says:\n%s", err, text)
		}
	}
	shows := func(text string) chromedp.Action[chromedp.Void] {
		return chromedp.WaitVisible(chromedp.Search(`//main//*[contains(text(), "` + text + `")]`))
	}
	// open goes to a page of the console. It returns when the previous page is removed, because that may contain the same text.
	open := func(page string) chromedp.Action[chromedp.Void] {
		return chromedp.Evaluate[chromedp.Void](`history.pushState(null, "", "#/` + page + `"); dispatchEvent(new Event("hashchange")); undefined`)
	}
	do(chromedp.Navigate(s.url+"/console"), shows("Log in"))
	browser.Accessible(t, ctx, "login")
	do(chromedp.KeyEvent("wrong"), chromedp.KeyEvent(kb.Enter), chromedp.WaitVisible(chromedp.CSS(`[role=alert]`)),
		chromedp.KeyEvent(key), chromedp.KeyEvent(kb.Enter), shows("Transactions a second"))
	for _, colours := range []string{"light", "dark"} {
		feature := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: colours}
		if _, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{feature}}); err != nil {
			t.Fatal(err)
		}
		for page, text := range map[string]string{"overview": "Transactions a second", "queues": e.topic, "transactions": "o-1", "transactions/o-1": "What happened", "half-messages": "Given up"} {
			do(open(page), shows(text))
			if page == "overview" {
				if _, err := chromedp.Run(ctx, chromedp.Evaluate[bool](holdOverview, chromedp.EvalAwaitPromise)); err != nil {
					t.Fatal(err)
				}
			}
			browser.Accessible(t, ctx, page+" in "+colours)
		}
	}

	// tab moves the focus until it is on an element with this text.
	tab := func(text string) {
		t.Helper()
		for range 60 {
			do(chromedp.KeyEvent(kb.Tab))
			at, err := chromedp.Run(ctx, chromedp.Evaluate[string](`document.activeElement.textContent`))
			if err != nil {
				t.Fatal(err)
			}
			if at == text {
				return
			}
		}
		t.Fatalf("the focus never comes to %q", text)
	}
	do(open("transactions?delivery=pending"), shows("o-1"))
	tab("o-1")
	do(chromedp.KeyEvent(kb.Enter), shows("What happened"), shows("<b>acme</b>"))
	tab("Redeliver")
	do(chromedp.KeyEvent(kb.Enter), chromedp.WaitVisible(chromedp.CSS(`dialog`)))
	browser.Accessible(t, ctx, "dialog")
	do(chromedp.KeyEvent("größer erlaubt"), chromedp.KeyEvent(kb.Enter), shows("somebody asked for one more attempt"))

	// The broker asks about the half message of a transaction that nobody has decided.
	await.Success(t, 30*time.Second, func() error {
		do(open("half-messages"), shows("Given up"))
		text, err := chromedp.Run(ctx, chromedp.Evaluate[string](`document.body.innerText`))
		if err != nil || !strings.Contains(text, "p-1") || !strings.Contains(text, "prepared, ") {
			return fmt.Errorf("the page says %q (%w), want p-1 and what was answered", text, err)
		}
		return nil
	})
	browser.Accessible(t, ctx, "half messages")
	tab("Commit or roll back")
	do(chromedp.KeyEvent(kb.Enter), shows("What happened"))
	tab("Commit")
	do(chromedp.KeyEvent(kb.Enter), chromedp.WaitVisible(chromedp.CSS(`dialog`)), chromedp.KeyEvent("their database says so"), chromedp.KeyEvent(kb.Enter), shows("it was decided"))

	// The console names a broker that cannot be read. The API's answer is faked in the browser, because other tests use the same
	// broker.
	do(chromedp.Evaluate[chromedp.Void](`window.fetch = async () =>
		Response.json({items: [], brokers: [{broker: "broker-b", complete: false, detail: "no answer"}]}); undefined`),
		open("half-messages"), shows("Not all of broker-b is shown: no answer."))

	// The overview shows a loss that waits, with its command and the groups that are ahead.
	do(chromedp.Navigate(s.url+"/console"), shows("Transactions a second"), chromedp.Evaluate[chromedp.Void](fakeLoss),
		shows("waits for an operator"), shows("txsvc reconcile --since 2030-01-31T11:59:00Z --repair"), shows("billing"))
	if _, err := chromedp.Run(ctx, chromedp.Evaluate[bool](holdOverview, chromedp.EvalAwaitPromise)); err != nil {
		t.Fatal(err)
	}
	browser.Accessible(t, ctx, "losses")

	var reason string
	if err := e.db.QueryRow(t.Context(), `SELECT reason FROM txsvc.audit WHERE target = 'o-1'`).Scan(&reason); err != nil || reason != "größer erlaubt" {
		t.Errorf("got the reason %q (%v) in the audit record", reason, err)
	}
}

// TestConsoleTypes: the scripts of the console have no type errors.
func TestConsoleTypes(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../internal/http/console/*.js")
	if err != nil || len(files) < 5 {
		t.Fatalf("got the files %v (%v)", files, err)
	}
	args := strings.Fields("--noEmit --allowJs --checkJs --strict --target es2022 --module es2022 --moduleResolution bundler --lib es2022,dom,dom.iterable")
	if out, err := exec.CommandContext(t.Context(), "tsc", append(args, files...)...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

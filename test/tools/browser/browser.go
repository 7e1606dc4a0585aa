// Package browser opens pages in a real Chromium, for tests.
package browser

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// timeout is the longest time that a test may use the browser. Without it, a test
// would hang if a page never shows the expected content.
const timeout = 5 * time.Minute

// Start starts Chromium, which ends with the test.
func Start(t *testing.T) context.Context {
	t.Helper()

	// The profile is not in t.TempDir, because Chromium's child processes write
	// to it after the browser has ended. chromedp ends them before it removes a
	// directory of its own.
	options := slices.Clone(chromedp.DefaultExecAllocatorOptions[:])
	options = append(options, chromedp.WSURLReadTimeout(timeout)) // a start on a busy machine can exceed the default
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)

	if err := chromedp.Do(ctx, chromedp.Navigate("about:blank")); err != nil {
		t.Fatalf("starting Chromium: %v", err)
	}

	return ctx
}

// Accessible fails the test if axe-core finds a barrier for people with
// disabilities on the open page.
func Accessible(t *testing.T, ctx context.Context, page string) {
	t.Helper()

	path, err := exec.LookPath("axe.min.js")
	if err != nil {
		t.Fatalf("axe-core: %v; .ci/tools brings it", err)
	}
	script, err := os.ReadFile(path) //nolint:gosec // found in PATH, as the other tools of the tests are
	if err != nil {
		t.Fatal(err)
	}

	if _, err := chromedp.Run(ctx, chromedp.Evaluate[bool](string(script)+"; true")); err != nil {
		t.Fatalf("%s: loading axe-core: %v", page, err)
	}

	const run = `axe.run(document, {resultTypes: ['violations']}).then(r => JSON.stringify(r.violations.map(v =>
		({id: v.id, help: v.help, where: v.nodes.map(n => n.target.join(' ') + ': ' + n.failureSummary)}))))`
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string](run, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatalf("%s: running axe-core: %v", page, err)
	}

	var violations []struct {
		ID, Help string
		Where    []string
	}
	if err := json.Unmarshal([]byte(text), &violations); err != nil {
		t.Fatal(err)
	}

	for _, v := range violations {
		t.Errorf("%s: %s (%s)\n%s", page, v.Help, v.ID, strings.Join(v.Where, "\n"))
	}
}

package http_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/txsvc/txsvc/internal/auth/access"
	httpapi "github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/test/harness/browser"
)

// In a real browser, the page shows every operation, loads nothing from other servers, and logs no error.
func TestDocsPage(t *testing.T) {
	h := setup(t)
	server := httptest.NewServer(h.handler)
	defer server.Close()

	ctx := browser.Start(t)
	var mu sync.Mutex
	var asked, said []string
	err := chromedp.Listen(ctx, func(event any) {
		mu.Lock()
		defer mu.Unlock()
		switch e := event.(type) {
		case *network.EventRequestWillBeSent:
			asked = append(asked, e.Request.URL)
		case *network.EventResponseReceived:
			if e.Response.Status >= http.StatusBadRequest {
				said = append(said, fmt.Sprintf("%s: %d", e.Response.URL, e.Response.Status))
			}
		case *log.EventEntryAdded: // browsers report violations of the Content-Security-Policy here
			said = append(said, e.Entry.Text)
		case *runtime.EventExceptionThrown:
			said = append(said, e.ExceptionDetails.Text)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	const submit = chromedp.CSS(`#operations-transactions-submitTransaction`)
	err = chromedp.Do(ctx, chromedp.Navigate(server.URL+"/docs"),
		chromedp.WaitVisible(submit),
		// Open an operation, and the form for its request.
		chromedp.Click(submit+` .opblock-summary-control`),
		chromedp.Click(submit+` .try-out__btn`),
		chromedp.WaitVisible(submit+` textarea`),
	)
	if err != nil {
		t.Fatal(err)
	}
	operations, err := chromedp.Run(ctx, chromedp.Evaluate[[]string](`[...document.querySelectorAll('.opblock')].map(o =>
		o.querySelector('.opblock-summary-method').textContent.trim() + ' ' + o.querySelector('.opblock-summary-path').dataset.path)`))
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for path, item := range contract().Paths.Map() {
		for method := range item.Operations() {
			want = append(want, method+" "+path)
		}
	}
	slices.Sort(want)
	slices.Sort(operations)
	if !slices.Equal(operations, want) {
		t.Errorf("the page shows\n%s\nwant\n%s", strings.Join(operations, "\n"), strings.Join(want, "\n"))
	}
	mu.Lock()
	defer mu.Unlock()
	for _, url := range asked {
		if !strings.HasPrefix(url, server.URL+"/") && !strings.HasPrefix(url, "data:") {
			t.Errorf("the page asked for %s", url)
		}
	}
	if len(asked) < 5 || len(said) > 0 {
		t.Errorf("the page asked for %q, and said %q", asked, said)
	}
}

// If /openapi.yaml needs an API key, the page /docs asks for one.
func TestDocsPageWithKey(t *testing.T) {
	h := setupKeyed(t, func(a *httpapi.Access) { a.DocumentKey = true })
	key := strings.TrimPrefix(h.scoped(access.ScopeRead), "Bearer ")
	server := httptest.NewServer(h.handler)
	defer server.Close()
	err := chromedp.Do(browser.Start(t), chromedp.Navigate(server.URL+"/docs"),
		chromedp.WaitVisible(chromedp.CSS(`#key`)),
		chromedp.SendKeys(chromedp.CSS(`#key`), key),
		chromedp.Click(chromedp.CSS(`#ask button`)),
		chromedp.WaitVisible(chromedp.CSS(`#operations-transactions-submitTransaction`)),
	)
	if err != nil {
		t.Fatal(err)
	}
}

func TestDocsFiles(t *testing.T) {
	h := setup(t)
	page := h.get("/docs").want(http.StatusOK)
	wantHeader(t, page, "Content-Type", "text/html; charset=utf-8")
	if policy := page.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") {
		t.Errorf("got the policy %q", policy)
	}
	for name, status := range map[string]int{
		"start.js": http.StatusOK, "swagger-ui.css": http.StatusOK, "swagger-ui-bundle.js": http.StatusOK, "favicon-32x32.png": http.StatusOK,
		"oauth2-redirect.html": http.StatusNotFound, "index.html": http.StatusNotFound, "..%2fdocs.go": http.StatusNotFound, "": http.StatusNotFound,
	} {
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/docs/"+name, nil))
		if w.Code != status || w.Header().Get("X-Content-Type-Options") != "nosniff" || w.Body.Len() == 0 {
			t.Errorf("%q: got %d with %d bytes and %v, want %d", name, w.Code, w.Body.Len(), w.Header(), status)
		}
	}
}

//go:build full || long

package ways

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// oddIDs are ids that clients, routers and proxies may misread in a path.
var oddIDs = []string{
	"a/b", "/", "//", "a//b", "a/", "/a", "a/../b", "../x", "x/..", "./x", "a/./b", "...",
	".a", "a.", "..a", "-.", "%2e", "%2E%2E",
	"%2F", "%", "%%", "%25", "%zz", "a?b=c", "?", "#", "a#b", "a&b", "a;b", "a,b", "a:b",
	"http://x/y", "a\\b", "..\\x", "+", "a+b",
	"=", "*", "{id}", "[x]", "|", "^", "`", `"`, `"quoted"`, "'", "<x>", "@", "$", "~", "!",
	"redeliver", "a/redeliver",
}

// TestEveryIDCanBeFollowed: the Location header of every accepted id leads to
// its transaction, however the client normalizes URLs. The ids "." and ".."
// cannot survive that, and are refused.
func TestEveryIDCanBeFollowed(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	var urls []string
	for i, id := range oddIDs {
		request := s.Request("/v1/orders", servicetest.Order(id, fmt.Sprint("k", i)))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if a, err := servicetest.ReadAnswer(response); err != nil || a.HTTPStatus != http.StatusCreated || a.ID != id {
			t.Fatalf("id %q: got %d %s (%v), want it committed", id, a.HTTPStatus, a.Raw, err)
		}

		location, err := response.Location() // relative to the URL of the request
		if err != nil {
			t.Fatal(err)
		}
		urls = append(urls, location.String())
		response, err = http.Get(location.String())
		if err != nil {
			t.Fatal(err)
		}
		if a, err := servicetest.ReadAnswer(response); err != nil || a.HTTPStatus != http.StatusOK || a.ID != id {
			t.Errorf("net/http follows %s of id %q: got %d %s (%v)", location, id, a.HTTPStatus, a.Raw, err)
		}
	}

	out, err := await.Command(t, "curl",
		append([]string{"-sS", "--globoff", "-w", "\n"}, urls...)...).Output()
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if len(lines) != len(oddIDs) {
		t.Fatalf("curl printed %d answers, want %d:\n%s", len(lines), len(oddIDs), out)
	}

	for i, line := range lines {
		var a servicetest.Answer
		if err := json.Unmarshal([]byte(line), &a); err != nil || a.ID != oddIDs[i] || a.State != "committed" {
			t.Errorf("curl follows %s of id %q: got %s (%v)", urls[i], oddIDs[i], line, err)
		}
	}

	for _, id := range []string{".", ".."} {
		a := s.MustPost("/v1/orders", servicetest.Order(id, "k"), http.StatusBadRequest)
		if !strings.Contains(a.Raw, `"pointer":"/id"`) || !strings.Contains(a.Raw, "RFC 3986") {
			t.Errorf("id %q: got %s, want an error at /id that says why", id, a.Raw)
		}

		request := s.Request("/v1/orders", servicetest.Order("", "k"))
		request.Header.Set("Idempotency-Key", id)
		if a, err := s.Do(request); err != nil || a.HTTPStatus != http.StatusBadRequest {
			t.Errorf("Idempotency-Key: %s: got %d %s (%v), want 400", id, a.HTTPStatus, a.Raw, err)
		}
	}

	e.CheckOrders(servicetest.RecoverLimit)
}

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
)

type event struct {
	At, Event string
	By        *string
	Detail    *string
}

// history returns the events of a transaction as texts with the event, who caused it, and the detail.
func (s *service) history(id string) []string {
	s.t.Helper()
	words, err := s.historyOf(id)
	if err != nil {
		s.t.Fatal(err)
	}
	return words
}

func (s *service) historyOf(id string) (words []string, err error) {
	_, text := s.page("/v1/transactions/" + id)
	var t struct {
		ID      string
		History []event
	}
	if err := json.Unmarshal([]byte(text), &t); err != nil || t.ID != id || t.History == nil {
		return nil, fmt.Errorf("%s: got %s (%v)", id, text, err) //nolint:errorlint // there may be no error
	}
	for _, e := range t.History {
		word := e.Event
		for _, more := range []*string{e.By, e.Detail} {
			if more != nil {
				word += " " + *more
			}
		}
		words = append(words, word)
	}
	return words, nil
}

// awaitHistory waits until the transaction has this event.
func (s *service) awaitHistory(id, event string) {
	s.t.Helper()
	await.Success(s.t, recoverLimit, func() error {
		got, err := s.historyOf(id)
		if err != nil || !slices.ContainsFunc(got, func(word string) bool { return strings.HasPrefix(word, event) }) {
			return fmt.Errorf("the history of %s is %q (%v), want %q in it", id, got, err, event)
		}
		return nil
	})
}

// TestHistory: a transaction's history has all unusual events. Transactions without problems have none.
func TestHistory(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	s := e.start().ready()
	// This broker asks so soon that it may not have recorded the commit yet.
	unusual := func(event string) bool { return !strings.HasPrefix(event, "checkback ") }
	s.mustPost("/v1/orders", order("usual", "k"), http.StatusCreated)
	if got := s.history("usual"); slices.ContainsFunc(got, unusual) {
		t.Errorf("the history of a transaction that went well is %q", got)
	}
	s.stop()

	dying := e.start("TXSVC_FAILPOINT=half-sent@1").ready()
	_, _ = dying.post("/v1/orders", order("orphan", "k"))
	dying.awaitDeath()
	dying = e.start("TXSVC_FAILPOINT=committed@1").ready()
	_, _ = dying.post("/v1/orders", order("left", "k"))
	dying.awaitDeath()

	s = e.start().ready()
	s.awaitHistory("orphan", "fenced ")
	s.awaitHistory("orphan", "checkback rollback")
	s.awaitDelivery("left")
	await.Success(t, recoverLimit, func() error {
		if got := s.history("left"); !slices.Contains(got, "delivered resolver") && !slices.Contains(got, "delivered checkback") {
			return fmt.Errorf("the history of what a dead process left is %q", got)
		}
		return nil
	})
	if got := s.history("usual"); slices.ContainsFunc(got, unusual) {
		t.Errorf("the history of a transaction that went well is %q", got)
	}
	e.settle(recoverLimit)
}

// list returns the ids on a page, and the cursor of the next page.
func (s *service) list(query url.Values) (ids []string, next string) {
	s.t.Helper()
	status, text := s.page("/v1/transactions?" + query.Encode())
	var page struct {
		Items      []answer
		NextCursor string `json:"next_cursor"`
	}
	if err := json.Unmarshal([]byte(text), &page); err != nil || status != http.StatusOK {
		s.t.Fatalf("%s: got %d %s (%v)", query.Encode(), status, text, err)
	}
	for _, item := range page.Items {
		ids = append(ids, item.ID)
	}
	return ids, page.NextCursor
}

// TestListOverReplicas: a list that begins at one replica can continue at another one. It begins with the newest transaction.
func TestListOverReplicas(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	replicas := e.replicas(2)
	var want []string
	for i := range 25 {
		id := fmt.Sprintf("order-%02d", i)
		replicas[i%2].mustPost("/v1/orders", order(id, "k"), http.StatusCreated)
		want = append([]string{id}, want...)
	}
	await.Success(t, recoverLimit, func() error {
		var got []string
		query := url.Values{"limit": {"4"}, "delivery": {"delivered"}, "kind": {"order.create"}, "shard_key": {"k"}}
		for page := range 100 {
			ids, next := replicas[page%2].list(query)
			if got = append(got, ids...); next == "" {
				break
			}
			query.Set("cursor", next)
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
	if got, _ := replicas[0].list(url.Values{"delivery": {"pending"}}); len(got) != 0 {
		t.Errorf("got %q, want nothing that is pending", got)
	}
	_, cursor := replicas[0].list(url.Values{"limit": {"1"}})
	if status, text := replicas[1].page("/v1/transactions?kind=order.create&cursor=" + cursor); status != http.StatusBadRequest {
		t.Errorf("a cursor with other filters: got %d %s", status, text)
	}
}

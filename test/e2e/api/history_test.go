package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestListOverReplicas: a list that begins at one replica can continue at
// another one. It begins with the newest transaction.
func TestListOverReplicas(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	replicas := e.Replicas(2)

	var want []string
	for i := range 25 {
		id := fmt.Sprintf("order-%02d", i)
		replicas[i%2].MustPost("/v1/orders", servicetest.Order(id, "k"), http.StatusCreated)
		want = append([]string{id}, want...)
	}

	await.Success(t, servicetest.RecoverLimit, func() error {
		var got []string
		query := url.Values{"limit": {"4"}, "delivery": {"delivered"}, "kind": {"order.create"}, "shard_key": {"k"}}
		for page := range 100 {
			ids, next := listTransactions(replicas[page%2], query)
			got = append(got, ids...)
			if next == "" {
				break
			}
			query.Set("cursor", next)
		}

		if !slices.Equal(got, want) {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})

	if got, _ := listTransactions(replicas[0], url.Values{"delivery": {"pending"}}); len(got) != 0 {
		t.Errorf("got %q, want nothing that is pending", got)
	}

	_, cursor := listTransactions(replicas[0], url.Values{"limit": {"1"}})
	status, text := replicas[1].Page("/v1/transactions?kind=order.create&cursor=" + cursor)
	if status != http.StatusBadRequest {
		t.Errorf("a cursor with other filters: got %d %s", status, text)
	}
}

// listTransactions returns the ids on a page, and the cursor of the next page.
func listTransactions(s *servicetest.Service, query url.Values) (ids []string, next string) {
	s.T.Helper()
	status, text := s.Page("/v1/transactions?" + query.Encode())
	var page struct {
		Items      []servicetest.Answer
		NextCursor string `json:"next_cursor"`
	}
	if err := json.Unmarshal([]byte(text), &page); err != nil || status != http.StatusOK {
		s.T.Fatalf("%s: got %d %s (%v)", query.Encode(), status, text, err)
	}

	for _, item := range page.Items {
		ids = append(ids, item.ID)
	}
	return ids, page.NextCursor
}

package rows_test

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Ids that cannot name a published message have a statement of their own.
func TestKnownIDsOfRows(t *testing.T) {
	t.Parallel()

	e := pgtest.New(t)
	e.CommitOrders("tx-1", "tx-2", "tx-3")

	got, err := e.Store.KnownIDs(t.Context(), []string{"tx-1", "new", "tx-3"})
	if err != nil {
		t.Fatal(err)
	}

	want := map[string]bool{"tx-1": true, "tx-3": true}
	if !maps.Equal(got, want) {
		t.Errorf("got the known ids %v, want %v", got, want)
	}
}

func TestFindTakesOneRoundTrip(t *testing.T) {
	t.Parallel()
	p := pgtest.NewProxy(t)
	e := pgtest.New(t, pgtest.WithURL(p.Through))

	for _, id := range []string{"tx-1", strings.Repeat("a1", 16), strings.Repeat("A1", 16)} {
		_, _ = e.Store.Find(t.Context(), id) // prepares the statements

		before := p.Requests()
		_, err := e.Store.Find(t.Context(), id)
		if got := p.Requests() - before; got != 1 || !errors.Is(err, txn.ErrNotFound) {
			t.Errorf("%s: got %v after %d round trips, want not found after 1", id, err, got)
		}
	}
}

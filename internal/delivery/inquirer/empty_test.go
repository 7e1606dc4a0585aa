package inquirer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// counted is a world that counts its rows, and logs the searches of kinds without any.
type counted struct{ *world }

func (c counted) CountPrepared(context.Context, time.Duration) ([]txn.PreparedCount, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.countRows(), nil
}

func (c counted) ClaimPrepared(ctx context.Context, kind string, limit int) ([]txn.Prepared, error) {
	c.mu.Lock()
	hasRows := slices.ContainsFunc(c.countRows(), func(n txn.PreparedCount) bool { return n.Kind == kind })
	if !hasRows && time.Since(c.start) > 0 {
		c.record("search")
	}
	c.mu.Unlock()

	return c.world.ClaimPrepared(ctx, kind, limit)
}

// TestEmptyTable: nobody searches an empty table, and the first row is still
// claimed within askInterval of its earliest possible time.
func TestEmptyTable(t *testing.T) { checkFirstRow(t, 0) }

// TestIdleKinds: the same holds for the kinds beside one that has a row.
func TestIdleKinds(t *testing.T) {
	checkFirstRow(t, 10)
	checkFirstRow(t, 100)
}

func checkFirstRow(t *testing.T, otherKinds int) {
	t.Helper()

	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		kinds := []*txn.Kind{{Name: "a", Local: txn.LocalExternal, External: txn.External{ExpiresAfter: txn.MinExpiresAfter}}}
		for i := range otherKinds {
			kinds = append(kinds, &txn.Kind{Name: fmt.Sprint("other-", i), Local: txn.LocalExternal})
		}
		if otherKinds > 0 {
			w.add("waiting", "other-0", time.Hour, time.Hour)
		}

		p := New(counted{w}, w, w, kinds, w.timing, new(budget.Time), prometheus.NewRegistry(), slog.New(slog.DiscardHandler))

		const prepared = 10*time.Second + time.Millisecond // just after a count
		time.AfterFunc(prepared, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.add("1", "a", prepared+txn.MinExpiresAfter, prepared+txn.MinExpiresAfter)
		})

		ctx, cancel := context.WithTimeout(t.Context(), prepared+txn.MinExpiresAfter+askInterval)
		defer cancel()
		p.Run(ctx)

		if want := []string{"12s rollback 1 by " + string(txn.ByExpiry)}; !slices.Equal(w.log, want) {
			t.Errorf("got %q, want %q", w.log, want)
		}
	})
}

package losses_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

// A repair must not send a message that its process may still be sending.
func TestTrackedRowIsConfirmedByItsWatermark(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `VALUES
		('exception', 'k', 'tracked', 'x', 1, NULL::int),
		('passed', 'k', 'tracked', 'x', 2, NULL),
		('under way', 'k', 'tracked', 'x', 3, NULL),
		('marked', 'k', 'delivered', 'x', 4, 4)`)

	const prefix = "0A000001000111111111"
	e.Exec(`UPDATE txsvc.transactions SET uniq_key = $1 || id`, prefix)
	e.Exec(`INSERT INTO txsvc.producers (prefix, visible_before, exceptions, passed_before, ceiling)
		VALUES ($1, $2, ARRAY[$2::timestamptz], $3, $4)`, prefix, second(1), second(3), second(9))

	inPage := make(map[string]bool)
	alone := make(map[string]bool)
	for _, row := range e.sent(txn.SentQuery{}) {
		inPage[row.ID] = row.Confirmed

		found, err := e.Store.SentRow(t.Context(), row.ID)
		e.must(err)
		alone[row.ID] = found[0].Confirmed
	}

	want := map[string]bool{"exception": false, "passed": true, "under way": false, "marked": true}
	if diff := cmp.Diff(want, inPage); diff != "" {
		t.Errorf("SentPage (-want +got)\n%s", diff)
	}
	if diff := cmp.Diff(want, alone); diff != "" {
		t.Errorf("SentRow (-want +got)\n%s", diff)
	}
}

// A caller can neither see nor send again the messages that are not its own.
func TestSentPageFilters(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `SELECT id, id, 'delivered', 'x', n, n FROM unnest('{a, b, c}'::text[]) WITH ORDINALITY AS t (id, n)`)
	e.Exec(`UPDATE txsvc.transactions SET topic = id, tenant = nullif(id, 'c'), broker = 'broker-' || id`)

	for _, c := range []struct {
		broker string
		filter txn.Reconciliation
		want   string
	}{
		{want: "a b c"},
		{broker: "broker-b", want: "b"},
		{filter: txn.Reconciliation{Topic: "a"}, want: "a"},
		{filter: txn.Reconciliation{Topics: []string{"a", "c"}}, want: "a c"},
		{filter: txn.Reconciliation{Kinds: []string{"b", "c"}}, want: "b c"},
		{filter: txn.Reconciliation{Tenant: new("b")}, want: "b"},
		{filter: txn.Reconciliation{Tenant: new("")}, want: "c"},
	} {
		var ids []string
		for _, row := range e.sent(txn.SentQuery{Reconciliation: c.filter, Broker: c.broker}) {
			ids = append(ids, row.ID)
		}
		if got := strings.Join(ids, " "); got != c.want {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}

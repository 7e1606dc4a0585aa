package leases_test

import "testing"

// TestIdle: any pending row, any slow batch and any process that has
// lately fallen silent ends idleness.
func TestIdle(t *testing.T) {
	t.Parallel()
	e := setup(t)
	want := func(with string, idle bool) {
		t.Helper()
		if got, err := e.Store.Idle(t.Context()); got != idle || err != nil {
			t.Errorf("with %s: got %t, %v, want %t", with, got, err, idle)
		}
	}

	e.Exec(`INSERT INTO txsvc.sending (topic, seqs, until) VALUES ('t', '{1}', now() + interval '1 hour')`)
	e.Exec(`INSERT INTO txsvc.producers (prefix, seen_at, visible_before, ceiling) VALUES
		('alive', now() + interval '1 min', now(), now() + interval '3 s'),
		('stopped', now() - interval '15 min', now(), now()),
		('dead', now() - interval '1 day', now(), now() + interval '3 s')`)
	want("nothing to do", true)

	for with, change := range map[string][2]string{
		"a silent process": {
			`UPDATE txsvc.producers SET seen_at = now() - interval '15 min' WHERE prefix = 'dead'`,
			`UPDATE txsvc.producers SET seen_at = '2020-01-01' WHERE prefix = 'dead'`,
		},
		"a slow batch": {`UPDATE txsvc.sending SET until = now() + interval '1 s'`, `UPDATE txsvc.sending SET seqs = NULL`},
	} {
		e.Exec(change[0])
		want(with, false)
		e.Exec(change[1])
	}

	e.Exec(insertPending, 1, 0, 1, false)
	e.Exec(`UPDATE txsvc.transactions SET outbox = false, lease_until = now() + interval '1 min'`)
	want("a row that is not due", false)
}

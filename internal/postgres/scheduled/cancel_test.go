package scheduled_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const scheduleAndCancel = `SELECT txsvc.cancel(txsvc.schedule('plain', 'k', 'old', interval '1 hour', id => 'r'))`

// begin starts a transaction that has its snapshot.
func (e *env) begin(level pgx.TxIsoLevel) pgx.Tx {
	e.T.Helper()
	tx, err := e.Side.BeginTx(e.T.Context(), pgx.TxOptions{IsoLevel: level})
	if err != nil {
		e.T.Fatal(err)
	}
	e.run(tx, `SELECT`)

	return tx
}

func (e *env) run(tx pgx.Tx, sql string) {
	e.T.Helper()
	if _, err := tx.Exec(e.T.Context(), sql); err != nil {
		e.T.Errorf("%s: %v", sql, err)
	}
}

func TestRepeatedCallsDoNotMeet(t *testing.T) {
	t.Parallel()
	const calls = `SET LOCAL lock_timeout = '5s';
		SELECT txsvc.schedule('plain', 'k', 'old', interval '1 hour', id => 'r');
		DO $$ BEGIN ASSERT txsvc.cancel('r'); END $$`

	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable} {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			e := setup(t)
			e.Exec(scheduleAndCancel)
			sessions := []pgx.Tx{e.begin(level), e.begin(level), e.begin(level)}

			// The second session runs beside the first, and the third after both.
			e.run(sessions[0], calls)
			e.run(sessions[1], calls)
			err := errors.Join(sessions[0].Commit(t.Context()), sessions[1].Commit(t.Context()))
			e.run(sessions[2], calls)

			if err := errors.Join(err, sessions[2].Commit(t.Context())); err != nil {
				t.Error(err)
			}
		})
	}
}

// A row that a subtransaction has written carries the id of that subtransaction.
func TestCancelUsesNoSubtransaction(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', (n - 50) * interval '1 hour', id => n::text)
		FROM generate_series(1, 100) AS n`)

	for _, round := range []string{"first", "repeated"} {
		e.Exec(`SELECT txsvc.cancel(n::text) FROM generate_series(1, 100) AS n`)

		got := pgtest.Value[int](e.Env, `SELECT count(DISTINCT xmin::text) FROM txsvc.transactions WHERE delivery = 'none'`)
		if got != 1 {
			t.Errorf("%s cancel: got rows of %d transactions, want 1", round, got)
		}
	}
}

// Two transactions use the id of a cancelled message again, and the later one wins.
func TestConcurrentMovesOfACancelledMessage(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(scheduleAndCancel)

	first, second := e.begin(pgx.ReadCommitted), e.begin(pgx.ReadCommitted)
	e.run(first, `SELECT txsvc.cancel('r'), txsvc.schedule('plain', 'k', 'first', now(), id => 'r')`)

	var moving sync.WaitGroup
	moving.Go(func() {
		e.run(second, `SELECT txsvc.cancel('r'), txsvc.schedule('plain', 'k', 'second', now(), id => 'r')`)
	})
	e.AwaitWaiters(1)
	err := first.Commit(t.Context())
	moving.Wait()

	if err := errors.Join(err, second.Commit(t.Context())); err != nil {
		t.Fatal(err)
	}
	e.awaitPublished("second")
}

// A publisher can write the settings in which a repeated cancel leaves its marker.
func TestCancelMarkerGivesNoRight(t *testing.T) {
	t.Parallel()
	e := setup(t)
	role := "shop_" + strings.ToLower(rand.Text())
	e.Exec(`CREATE ROLE ` + role + `; SELECT txsvc.grant_publish('` + role + `', topics => array['lines'])`)
	e.Exec(scheduleAndCancel)

	tx := e.begin(pgx.ReadCommitted)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err := tx.Exec(t.Context(), `SELECT txsvc.swap_cancel_marker('r', true); SET LOCAL ROLE `+role+`;
		SELECT txsvc.schedule('lines', 'k', 'new', now(), id => 'r')`)

	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "TX028" {
		t.Errorf("got %v, want TX028", err)
	}
}

package losses_test

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(stacktest.With(m)) }

const broker = "broker-a"

// env is the database of one test, with helpers that end the test after an error.
type env struct{ *pgtest.Env }

func setup(t *testing.T) env {
	t.Helper()
	return env{pgtest.New(t)}
}

func (e env) must(err error) {
	e.T.Helper()
	if err != nil {
		e.T.Fatal(err)
	}
}

func (e env) now() time.Time {
	e.T.Helper()
	now, err := e.Store.Repairs.Now(e.T.Context())
	e.must(err)
	return now.UTC()
}

// connect notices an incarnation of the broker, and returns what is known then.
func (e env) connect(incarnation string) txn.KnownBroker {
	e.T.Helper()
	_, err := e.Store.RecordIncarnation(e.T.Context(), broker, incarnation, time.Hour, time.Time{})
	e.must(err)
	return e.see(incarnation)
}

// see stores that an incarnation has answered, and returns what is known then.
func (e env) see(incarnation string) (known txn.KnownBroker) {
	e.T.Helper()
	for range 2 { // TouchIncarnation returns the row as it was before
		var err error
		known, err = e.Store.TouchIncarnation(e.T.Context(), broker, incarnation, time.Now())
		e.must(err)
	}
	return known
}

// sent returns the delivered rows of the first 1,000 seconds.
func (e env) sent(q txn.SentQuery) []txn.Sent {
	e.T.Helper()
	q.Since = second(0)
	q.Until = second(1000)

	rows, _, err := e.Store.SentPage(e.T.Context(), q)
	e.must(err)
	return rows
}

func (e env) resend(rows []txn.Sent) int64 {
	e.T.Helper()
	n, err := e.Store.Resend(e.T.Context(), rows, "repair", "lost")
	e.must(err)
	return n
}

func (e env) claim() []txn.Claim {
	e.T.Helper()
	claims, err := e.Store.ClaimOutbox(e.T.Context(), broker, "t", 10)
	e.must(err)
	return claims
}

func (e env) deliver(id string) {
	e.T.Helper()
	e.Store.MarkDelivered(id, time.Now(), false)
	e.must(e.Store.FlushMarks(e.T.Context()))
}

// record stores a loss of the broker with one missing message.
func (e env) record(state txn.LossState, noticedAt time.Time) {
	e.T.Helper()
	e.must(e.Store.RecordLoss(e.T.Context(), &txn.Loss{Broker: broker, State: state, NoticedAt: noticedAt, Missing: 1}))
}

// wantLosses checks the states of all losses, newest first.
func (e env) wantLosses(when string, want ...txn.LossState) {
	e.T.Helper()
	found, err := e.Store.Losses(e.T.Context())
	e.must(err)

	var got []txn.LossState
	for _, l := range found {
		got = append(got, l.State)
	}
	if !slices.Equal(got, want) {
		e.T.Errorf("%s: got the losses %q, want %q", when, got, want)
	}
}

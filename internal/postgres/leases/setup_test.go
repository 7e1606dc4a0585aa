package leases_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(stacktest.With(m))
}

// env is the database of one test, with helpers that insert and claim rows.
type env struct{ *pgtest.Env }

// setup gives the store a lease that outlasts the test, so a lease ends only when
// the test ends it.
func setup(t testing.TB, opts ...pgtest.Option) env {
	t.Helper()
	longLease := pgtest.WithTiming(patient.WithLease(patient.Timing(), 10*time.Minute, 10*time.Minute))
	return env{pgtest.New(t, append([]pgtest.Option{longLease}, opts...)...)}
}

var brokers = []string{"broker-a"}

// insertPending inserts $1 pending rows for each of the shard keys numbered
// $2+1 to $3. $4 says whether the rows are ordered.
const insertPending = `INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag,
	broker, queue_id, selector, reason,
		uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at, lease_until, outbox, ordered, seq)
	SELECT CASE WHEN $4 THEN 'k' ELSE 'o' END || k || '-' || n, 'orders', 'committed', 'pending', 'k' || k,
		't', '', 'broker-a', 0, '', '', k || '-' || n, -1, -1, '{}',
		now(), now(), now() - interval '1 s' + n * interval '1 us', true, $4,
		CASE WHEN $4 THEN nextval('txsvc.seq') END
	FROM generate_series(1, $1::int) AS n, generate_series($2::int + 1, $3::int) AS k`

// standing inserts the given number of rows for each key.
func (e env) standing(rows, keys int) {
	e.T.Helper()
	e.Exec(insertPending, rows, 0, keys, true)
}

func (e env) claimKeys(limit int, keys ...string) []txn.Claim {
	e.T.Helper()
	claims, err := e.Store.ClaimKeys(e.T.Context(), "t", keys, brokers, limit)
	if err != nil {
		e.T.Fatal(err)
	}
	return claims
}

// inOrder returns the ids of the claims in their order.
func inOrder(claims []txn.Claim) string {
	ids := make([]string, len(claims))
	for i, c := range claims {
		ids[i] = c.Lease.ID
	}
	return strings.Join(ids, " ")
}

// expire ends all leases, as if they had ended the given time ago.
func (e env) expire(since time.Duration) {
	e.T.Helper()
	e.Exec(`UPDATE txsvc.transactions SET lease_until = clock_timestamp() - $1::interval WHERE delivery = 'pending'`,
		since)
}

func (e env) claimDue(brokers []string, limit int) []txn.Claim {
	e.T.Helper()
	claims, err := e.Store.ClaimDue(e.T.Context(), brokers, limit)
	if err != nil {
		e.T.Fatal(err)
	}
	return claims
}

func idsOf(claims []txn.Claim) []string {
	ids := []string{}
	for _, c := range claims {
		ids = append(ids, c.Lease.ID)
	}
	slices.Sort(ids)
	return ids
}

func (e env) claimOutbox(topic string, limit int) []txn.Claim {
	e.T.Helper()
	claims, err := e.Store.ClaimOutbox(e.T.Context(), "broker-a", topic, limit)
	if err != nil {
		e.T.Fatal(err)
	}
	return claims
}

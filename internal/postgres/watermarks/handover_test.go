package watermarks_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// leftRow is a tracked row whose message is not known to be visible.
type leftRow struct {
	*pgtest.Env
	db        watermarks.Database
	prefix    string
	createdAt time.Time
}

// newLeftRow returns a row after the watermark, or an exception. Its first lease
// outlasts the test.
func newLeftRow(t *testing.T, isException bool) leftRow {
	t.Helper()
	e := pgtest.New(t, pgtest.WithTiming(patient.WithLease(patient.Timing(), 10*time.Minute, 10*time.Minute)))
	prefix := e.Store.StartTracking(t)
	a, _ := e.Store.CommitTracked(t, "left")

	if isException {
		e.Exec(`UPDATE txsvc.producers SET visible_before = $1, exceptions = ARRAY[$1::timestamptz], passed_before = ceiling`,
			a.CreatedAt)
	}

	return leftRow{Env: e, db: watermarks.In(e.Store.DB), prefix: prefix, createdAt: a.CreatedAt}
}

func (r leftRow) must(err error) {
	r.T.Helper()
	if err != nil {
		r.T.Fatal(err)
	}
}

// decidedAgo moves the beginning of the first lease.
func (r leftRow) decidedAgo(age time.Duration) {
	r.T.Helper()
	r.Exec(`UPDATE txsvc.transactions SET decided_at = now() - $1::interval`, age)
}

func (r leftRow) claim() []txn.Claim {
	r.T.Helper()
	claims, err := r.Store.ClaimDue(r.T.Context(), []string{"broker-a"}, 1)
	r.must(err)
	return claims
}

// wantInDoubt checks that the row counts its first lease as an attempt. The next
// holder then looks for the message before it sends it.
func (r leftRow) wantInDoubt() {
	r.T.Helper()
	if got := r.claim(); len(got) != 1 || got[0].Attempts != 2 {
		r.T.Errorf("got %+v, want a claim that is the second attempt", got)
	}
}

// The process may still be sending the message when the database loses its watermarks.
func TestRecoveredRowKeepsItsFirstLease(t *testing.T) {
	t.Parallel()
	r := newLeftRow(t, false)

	n, err := r.db.HandOverSince(t.Context(), r.prefix, r.createdAt, r.createdAt.Add(time.Second))
	r.must(err)
	if got := r.claim(); n != 1 || len(got) > 0 {
		t.Fatalf("got %d rows handed over and %d claimed, want 1 and 0", n, len(got))
	}

	r.Exec(`UPDATE txsvc.transactions SET lease_until = now()`)
	r.wantInDoubt()
}

func TestAdoptionWaitsForTheFirstLease(t *testing.T) {
	t.Parallel()

	for name, isException := range map[string]bool{"after the watermark": false, "an exception": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newLeftRow(t, isException)
			wantAdopted := func(when string, want int64) {
				t.Helper()
				if got, err := r.db.Adopt(t.Context(), r.prefix); got != want || err != nil {
					t.Fatalf("%s: got %d rows adopted (%v), want %d", when, got, err, want)
				}
			}

			wantAdopted("during the first lease", 0)
			r.decidedAgo(time.Hour)
			wantAdopted("after the first lease", 1)
			r.wantInDoubt()

			// The row must not wait until the clock has caught up.
			r.Exec(`UPDATE txsvc.transactions SET delivery = 'tracked', lease_until = NULL, lease_epoch = 1, attempts = 0`)
			r.decidedAgo(-24 * time.Hour)
			wantAdopted("after the clock was set back", 1)
			if n := r.Count(`txsvc.transactions WHERE lease_until BETWEEN now() AND now() + interval '1 hour'`); n != 1 {
				t.Error("the lease does not count from now")
			}
		})
	}
}

// Without its process, the exception would count as delivered.
func TestForgetKeepsAProcessWithAnException(t *testing.T) {
	t.Parallel()
	r := newLeftRow(t, true)
	r.Exec(`UPDATE txsvc.producers SET seen_at = now() - interval '31 days'`)

	other := r.NewReplicaStore()
	other.StartTracking(t)
	if got := find(t, other, "left").Delivery; got != txn.DeliveryPending {
		t.Errorf("got %s, want pending", got)
	}
}

// recordDurability records whether the COMMIT of each watermark waits for the disk.
const recordDurability = `CREATE TABLE writes (n serial, is_durable boolean);
	CREATE FUNCTION record_write() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO public.writes (is_durable) VALUES (current_setting('synchronous_commit') <> 'off');
		RETURN NULL;
	END $$;
	CREATE CONSTRAINT TRIGGER record_write AFTER INSERT OR UPDATE ON txsvc.producers
		INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record_write()`

// A crash of the database must undo neither a registration, on which later rows
// rely, nor a handover, after which the process forgets the row.
func TestDurableWatermarks(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	e.Exec(recordDurability)
	want := func(what string, want bool) {
		t.Helper()
		if got := pgtest.Value[bool](e, `SELECT is_durable FROM writes ORDER BY n DESC LIMIT 1`); got != want {
			t.Errorf("%s waits for the disk: got %t, want %t", what, got, want)
		}
	}

	e.Store.StartTracking(t)
	want("the registration", true)

	a, _ := e.Store.CommitTracked(t, "tx-1")
	want("an ordinary watermark", false)

	e.Store.HandOver(a.CreatedAt)
	flushed(t, e.Store)
	want("a handover", true)
}

package inquirer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// world is a fake Rows, Asker and Decider. It logs the calls of the Inquirer
// with their times.
type world struct {
	t      *testing.T
	start  time.Time
	timing txn.Timing

	mu          sync.Mutex
	rows        map[string]*row
	log         []string
	answers     map[string]txn.State // by transaction id; other questions get no answer
	invalid     map[string]bool      // participants whose payloads cannot be sent
	slow        map[string]time.Duration
	closed      bool // the participant's host has failed lately
	away        bool // the database does not answer
	inFlight    int  // questions under way now; the field most has the peak
	maxInFlight int
}

type row struct {
	txn.Prepared
	due, expires time.Time
}

func newWorld(t *testing.T) *world {
	return &world{
		t:       t,
		start:   time.Now(),
		timing:  txn.DefaultTiming(),
		rows:    make(map[string]*row),
		answers: make(map[string]txn.State),
		slow:    make(map[string]time.Duration),
	}
}

// run lets the Inquirer work for a time, and returns the log.
func (w *world) run(d time.Duration) []string {
	w.t.Helper()

	kind := func(name string, checked bool) *txn.Kind {
		return &txn.Kind{
			Name:  name,
			Local: txn.LocalExternal,
			External: txn.External{
				ExpiresAfter:  time.Hour,
				Checked:       checked,
				CheckAfter:    30 * time.Second,
				CheckInterval: 30 * time.Second,
			},
		}
	}
	kinds := []*txn.Kind{
		kind("a", true), kind("b", true), kind("unasked", false),
		{Name: "endless", Local: txn.LocalExternal},
		{Name: "sql", Local: txn.LocalSQL},
	}
	p := New(w, w, w, kinds, w.timing, new(budget.Time), prometheus.NewRegistry(), slog.New(slog.DiscardHandler))

	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	p.Run(ctx)

	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { w.log = nil }()
	return w.log
}

func (w *world) record(format string, args ...any) {
	w.log = append(w.log, fmt.Sprintf("%.0fs ", time.Since(w.start).Seconds())+fmt.Sprintf(format, args...))
}

func (w *world) add(id, kind string, due, expires time.Duration) {
	w.rows[id] = &row{Prepared: txn.Prepared{ID: id, Kind: kind}, due: w.start.Add(due), expires: w.start.Add(expires)}
}

func (w *world) claim(limit int, wants func(*row) bool) (claimed []txn.Prepared, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.away {
		return nil, errors.New("away")
	}

	ids := make([]string, 0, len(w.rows))
	for id := range w.rows {
		ids = append(ids, id)
	}
	slices.Sort(ids)

	for _, id := range ids {
		if r := w.rows[id]; len(claimed) < limit && wants(r) && !r.due.After(time.Now()) {
			r.due = time.Now().Add(w.timing.AskLease)
			r.Asked++
			r.Expired = !r.expires.After(time.Now())
			claimed = append(claimed, r.Prepared)
		}
	}

	return claimed, nil
}

func (w *world) ClaimPrepared(_ context.Context, kind string, limit int) ([]txn.Prepared, error) {
	return w.claim(limit, func(r *row) bool { return r.Kind == kind })
}

func (w *world) ClaimOthers(_ context.Context, kinds []string, limit int) ([]txn.Prepared, error) {
	return w.claim(limit, func(r *row) bool {
		return !slices.Contains(kinds, r.Kind) && r.ExpiryRule == txn.ExpiresAlways &&
			r.expires.Before(time.Now().Add(-w.timing.UnknownKindGrace))
	})
}

func (w *world) PostponePrepared(
	_ context.Context, id string, pause time.Duration, answer txn.CheckAnswer, asked bool,
) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	r := w.rows[id]
	if r == nil {
		return nil
	}

	if !asked {
		r.Asked--
	}
	r.due = time.Now().Add(pause)
	if r.due.After(r.expires) && !r.Expired {
		r.due = r.expires
	}
	if answer.State == txn.StateCommitted {
		r.ExpiryRule = txn.ExpiresNever
	}

	w.record("%s waits: %s", id, answer.Why)
	return nil
}

func (w *world) CountPrepared(context.Context, time.Duration) ([]txn.PreparedCount, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.away {
		return nil, errors.New("away")
	}

	fixed := []txn.PreparedCount{{Kind: "a", Count: 3, Expiring: 2, Oldest: time.Minute}, {Kind: "gone", Count: 1}}
	return append(w.countRows(), fixed...), nil
}

// countRows returns a count for each row. The caller holds mu.
func (w *world) countRows() (counts []txn.PreparedCount) {
	for _, r := range w.rows {
		counts = append(counts, txn.PreparedCount{Kind: r.Kind, Count: 1})
	}
	return counts
}

func (w *world) DecideOne(_ context.Context, decider txn.Decider, d txn.DecisionRequest) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if d.Payload != nil && w.invalid[d.ID] {
		return txn.Invalid(txn.FieldError{Pointer: "/payload", Message: "is wrong"})
	}

	w.record("%s %s by %s", d.Decision, d.ID, decider)
	if d.Payload != nil {
		w.log[len(w.log)-1] += " with " + string(d.Payload)
	}

	if w.away {
		return errors.New("away")
	}
	delete(w.rows, d.ID)
	return nil
}

func (w *world) Ask(ctx context.Context, p txn.Prepared) (txn.CheckAnswer, bool) {
	w.mu.Lock()
	w.inFlight++
	w.maxInFlight = max(w.maxInFlight, w.inFlight)
	slow := w.slow[p.ID]
	w.mu.Unlock()

	defer func() {
		w.mu.Lock()
		w.inFlight--
		w.mu.Unlock()
	}()

	select {
	case <-ctx.Done():
		return txn.CheckAnswer{State: txn.StateUnknown, Why: "timeout"}, true
	case <-time.After(slow):
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if w.closed {
		return txn.CheckAnswer{State: txn.StateUnknown, Why: "closed"}, false
	}
	if state, ok := w.answers[p.ID]; ok {
		a := txn.CheckAnswer{State: state, Result: string(state)}
		if _, ok := w.invalid[p.ID]; ok {
			a.Payload = json.RawMessage(`"late"`)
		}
		return a, true
	}

	return txn.CheckAnswer{State: txn.StateUnknown, Why: "silent"}, true
}

func wantLog(t *testing.T, got []string, want ...string) {
	t.Helper()
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want)\n%s", diff)
	}
}

func TestDecidedByTheAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.add("yes", "a", 30*time.Second, time.Hour)
		w.add("no", "b", 40*time.Second, time.Hour)
		w.answers["yes"] = txn.StateCommitted
		w.answers["no"] = txn.StateRolledBack

		wantLog(t, w.run(time.Minute), "30s commit yes by check", "40s rollback no by check")
	})
}

// decisions returns the lines of a log that are about decisions.
func decisions(log []string) []string {
	return slices.DeleteFunc(log, func(line string) bool { return strings.Contains(line, " waits: ") })
}

// TestLatePayload: the payload in an answer becomes the message. If it is
// invalid, the transaction waits for a valid one, also beyond its expiry, and
// also if the participant has forgotten the transaction meanwhile.
func TestLatePayload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.add("good", "a", 0, time.Hour)
		w.add("bad", "a", 0, 40*time.Second)
		w.answers["good"] = txn.StateCommitted
		w.answers["bad"] = txn.StateCommitted
		w.invalid = map[string]bool{"good": false, "bad": true}

		log := w.run(time.Hour)
		const waits = "0s bad waits: the participant has committed with an invalid payload or result: /payload: is wrong"
		if !slices.Contains(log, waits) {
			t.Errorf("got %q, want %q in it", log, waits)
		}
		wantLog(t, decisions(log), `0s commit good by check with "late"`)

		w.answers["bad"] = txn.StateUnknown
		wantLog(t, decisions(w.run(time.Hour)), []string{}...)

		w.answers["bad"] = txn.StateCommitted
		w.invalid["bad"] = false
		w.rows["bad"].due = time.Now()
		wantLog(t, w.run(time.Minute), `7200s commit bad by check with "late"`)
	})
}

// TestExpiry: after the expiry, the answer "unknown" rolls a transaction back,
// and silence does not. Without a participant to ask, only an expiry that the
// kind or the request has chosen rolls back.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		add := func(id, kind string, rule txn.ExpiryRule) {
			w.add(id, kind, 5*time.Second, 5*time.Second)
			w.rows[id].ExpiryRule = rule
		}

		add("silent", "a", txn.ExpiresIfUnknown)
		add("unknown", "a", txn.ExpiresIfUnknown)
		add("at last", "a", txn.ExpiresIfUnknown)
		add("silent at a new URL", "a", txn.ExpiresAlways)
		add("chosen by the request", "endless", txn.ExpiresAlways)
		add("chosen by the kind", "unasked", txn.ExpiresIfUnknown)
		add("not chosen", "endless", txn.ExpiresIfUnknown)
		add("kind removed", "gone", txn.ExpiresAlways)
		w.answers["unknown"] = txn.StateUnknown
		w.answers["at last"] = txn.StateCommitted

		wantLog(t, decisions(w.run(2*time.Hour)),
			"5s rollback unknown by expiry",
			"5s commit at last by check",
			"5s rollback chosen by the request by expiry",
			"5s rollback chosen by the kind by expiry",
			"610s rollback kind removed by expiry")

		w.answers["silent"] = txn.StateCommitted
		got := decisions(w.run(10 * time.Minute))
		if len(got) != 1 || !strings.HasSuffix(got[0], "commit silent by check") {
			t.Errorf("got %q, want the commit of the participant that is back", got)
		}
	})
}

// TestPauses: a participant that says that it does not know yet is asked at its
// interval. One without an answer is asked less and less often.
func TestPauses(t *testing.T) {
	for answer, want := range map[txn.State][2]int{txn.StateUnknown: {100, 140}, "": {8, 40}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.add("tx", "a", 0, 2*time.Hour)
			if answer != "" {
				w.answers["tx"] = answer
			}

			if times := len(w.run(time.Hour)); times < want[0] || times > want[1] {
				t.Errorf("answer %q: asked %d times in an hour, want %v", answer, times, want)
			}
		})
	}
}

// TestSlowParticipants: the slow participants of one kind do not delay other
// kinds, and the number of questions is bounded.
func TestSlowParticipants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for i := range 50 {
			id := fmt.Sprintf("slow-%02d", i)
			w.add(id, "a", 0, time.Hour)
			w.slow[id] = time.Minute
		}
		w.add("quick", "b", time.Second, time.Hour)
		w.answers["quick"] = txn.StateCommitted

		log := w.run(20 * time.Second)
		if !slices.Contains(log, "1s commit quick by check") {
			t.Errorf("a quick participant was held up: %q", log)
		}
		if w.maxInFlight != maxQuestionsPerKind+1 && w.maxInFlight != maxQuestionsPerKind {
			t.Errorf("%d questions were under way at once, want %d of the slow kind",
				w.maxInFlight, maxQuestionsPerKind)
		}
		if n := len(log) - 1; n < 3*maxQuestionsPerKind {
			t.Errorf("%d slow participants were given up in 20 s, want %d", n, 3*maxQuestionsPerKind)
		}
	})
}

// TestClosedHost: a question that was not sent does not count, so it does not
// lengthen the next pause. Nor does it end an expired transaction.
func TestClosedHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.closed = true
		w.add("tx", "a", 0, 3*time.Minute)

		log := w.run(4 * time.Minute)
		if len(log) < 6 || w.rows["tx"] == nil {
			t.Errorf("got %q, want it looked at every half minute, and still prepared", log)
		}
	})
}

// TestDatabaseAway: a decision that failed is tried again when the claim has ended.
func TestDatabaseAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.add("tx", "a", 0, time.Hour)
		w.answers["tx"] = txn.StateCommitted
		w.slow["tx"] = time.Second

		setAway := func(away bool) {
			w.mu.Lock()
			defer w.mu.Unlock()

			w.away = away
		}
		time.AfterFunc(500*time.Millisecond, func() { setAway(true) })
		time.AfterFunc(10*time.Second, func() { setAway(false) })

		wantLog(t, w.run(time.Minute), "1s commit tx by check", "21s commit tx by check")
	})
}

func TestGauges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		reg := prometheus.NewRegistry()
		kinds := []*txn.Kind{
			{Name: "a", Local: txn.LocalExternal}, {Name: "b", Local: txn.LocalExternal},
			{Name: "sql"},
		}
		p := New(w, w, w, kinds, w.timing, new(budget.Time), reg, slog.New(slog.DiscardHandler))

		ctx, cancel := context.WithCancel(t.Context())
		var done sync.WaitGroup
		done.Go(func() { p.Run(ctx) })

		want := func(text string) {
			t.Helper()
			synctest.Wait()
			if err := testutil.GatherAndCompare(reg, strings.NewReader(text), "txsvc_prepared"); err != nil {
				t.Error(err)
			}
		}

		want(`# HELP txsvc_prepared External transactions that wait for the other service's decision. Absent while the database cannot be read.
# TYPE txsvc_prepared gauge
txsvc_prepared{kind="a"} 3
txsvc_prepared{kind="b"} 0
txsvc_prepared{kind="gone"} 1
`)

		w.mu.Lock()
		w.away = true
		w.mu.Unlock()
		time.Sleep(gaugesInterval)
		want("")

		cancel()
		done.Wait()
	})
}

package claimed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
)

// world is a fake database and broker. It gives the answers that the test wants, and logs the calls.
type world struct {
	log []string

	wait              time.Duration // the wait that Settled returns
	indexed           bool
	copies            int
	visible, end      error
	send              error
	removed           bool
	watched, rerouted error
	lost              bool // the lease is lost
}

func (w *world) note(format string, args ...any) { w.log = append(w.log, fmt.Sprintf(format, args...)) }

func (w *world) Defer(_ context.Context, l txn.Lease, wait time.Duration, reason string) error {
	w.note("defer %s %s %q", l.ID, wait, reason)
	return nil
}

func (w *world) GiveBack(_ context.Context, leases []txn.Lease, wait time.Duration, reason string) error {
	w.note("give %d back %s %q", len(leases), wait, reason)
	return nil
}

func (w *world) Reroute(_ context.Context, l txn.Lease, to txn.Route, uniqKey, why string) (bool, error) {
	w.note("reroute %s to %s as %s: %s", l.ID, to.Queue, uniqKey, why)
	return !w.lost, nil
}

func (w *world) Note(id string, e txn.Event) {
	w.note("%s of %s by %s: %s", e.Kind, id, e.By, e.Detail)
}

func (w *world) MarkDelivered(id string, _ time.Time, _ bool) { w.note("mark %s", id) }

func (w *world) End(_ context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	w.note("%s %s, bounded: %t", d, h.UniqKey, !writeBefore.IsZero())
	return w.end
}

func (w *world) Send(_ context.Context, m txn.Message, writeBefore time.Time) error {
	w.note("send %s, bounded: %t", m.TxID, !writeBefore.IsZero())
	return w.send
}

func (w *world) Visible(_ context.Context, m txn.Message, _ int64, _ time.Time, indexed bool) (int, error) {
	w.note("look for %s, indexed: %t", m.TxID, indexed)
	return w.copies, w.visible
}

func (w *world) Settled(string, string, time.Time) (time.Duration, bool) { return w.wait, w.indexed }
func (w *world) Indexed(string) bool                                     { return w.indexed }

func (w *world) Removed(context.Context, string, txn.Queue) (bool, error) {
	return w.removed, w.watched
}

func (w *world) Choose(context.Context, txn.Message) (txn.Route, error) {
	return txn.Route{Queue: txn.Queue{Broker: "b", ID: 2}}, w.rerouted
}

func (w *world) NewUniqKey() string { return "fresh" }

// deliverer returns a Deliverer that uses w as its database and broker.
func (w *world) deliverer() (*Deliverer, *Recounts) {
	return New(Ports{
		Rows: w, History: w, Broker: w, Index: w, Queues: w, Evidence: w,
		Wake: func(at txn.Waiting) { w.note("wake %s on %s", at.Topic, at.Broker) },
	}, txn.DefaultTiming(), txn.NewMetrics(instruments.In(prometheus.NewRegistry())), slog.New(slog.DiscardHandler))
}

// claim returns a claim on a row with a half message.
func claim() txn.Claim {
	return txn.Claim{
		Lease:   txn.Lease{ID: "1", Epoch: 3, WriteBefore: time.Now().Add(time.Second)},
		Half:    txn.Half{UniqKey: "half", Broker: "a"},
		Message: txn.Message{UniqKey: "half", TxID: "1", Topic: "t", Queue: txn.Queue{Broker: "a", ID: 1}, Body: []byte("{}")},
		First:   7, Attempts: 3,
	}
}

// Possible errors of a broker.
var (
	unsent    = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable}
	maybeSent = &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent}
	searching = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSearching, Words: "it is being looked for"}
	halfGone  = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonHalfGone}
)

func TestDeliver(t *testing.T) {
	backOff := 4 * txn.DefaultTiming().FirstBackoff // for the third try
	const look = "look for 1, indexed: true"
	const end = "commit half, bounded: true"
	const failed, unconfirmed = "delivery_failed of 1 by resolver: ", "delivery_unconfirmed of 1 by resolver: the broker did not answer in time"
	for name, tc := range map[string]struct {
		world world
		want  bool
		log   []string
	}{
		"ended":                                      {world{}, true, []string{look, end, "mark 1", "delivered of 1 by resolver: "}},
		"not settled: the row waits as long":         {world{wait: time.Second}, false, []string{`defer 1 1s "waiting until what was sent before is executed by the broker and in its index, or dropped"`}},
		"visible already: nothing is sent":           {world{copies: 1}, true, []string{look, "mark 1", "delivered of 1 by resolver: an earlier attempt had made it visible"}},
		"it cannot be looked for: nothing is sent":   {world{visible: unsent}, false, []string{look, failed + "the broker could not be reached", fmt.Sprintf("defer 1 %s %q", backOff, "the broker could not be reached")}},
		"its queue is being read: asked again soon":  {world{visible: searching}, false, []string{look, `give 1 back 1s "it is being looked for"`}},
		"the broker may execute it: lease kept":      {world{end: maybeSent}, false, []string{look, end, unconfirmed}},
		"not sent: given back":                       {world{end: unsent}, false, []string{look, end, failed + "the broker could not be reached", fmt.Sprintf("defer 1 %s %q", backOff, "the broker could not be reached")}},
		"no half message any more: the body":         {world{end: halfGone}, true, []string{look, end, "send 1, bounded: true", "mark 1", "delivered of 1 by resolver: "}},
		"neither half message nor answer":            {world{end: halfGone, send: maybeSent}, false, []string{look, end, "send 1, bounded: true", unconfirmed}},
		"queue removed: another one, and rollback":   {world{removed: true}, false, []string{look, "reroute 1 to b:2 as fresh: queue a:1 was removed, or is not read any more", "wake t on b", "rollback half, bounded: false"}},
		"removed after it was read there: no ends":   {world{removed: true, copies: 1}, false, []string{look, "reroute 1 to b:2 as fresh: queue a:1 was removed, or is not read any more", "wake t on b"}},
		"removed, and the lease lost":                {world{removed: true, lost: true}, false, []string{look, "reroute 1 to b:2 as fresh: queue a:1 was removed, or is not read any more"}},
		"nobody knows whether the queue is there":    {world{watched: errors.New("?")}, false, []string{failed + "the broker could not be asked", fmt.Sprintf("defer 1 %s %q", backOff, "the broker could not be asked")}},
		"removed, and no queue is there":             {world{removed: true, rerouted: txn.Errorf(txn.CodeBrokerUnavailable, "no queue")}, false, []string{look, failed + "no queue", fmt.Sprintf("defer 1 %s %q", backOff, "no queue")}},
		"removed, unsettled: it has to be found out": {world{removed: true, wait: time.Second}, false, []string{`defer 1 1s "waiting until what was sent before is executed by the broker and in its index, or dropped"`}},
	} {
		t.Run(name, func(t *testing.T) {
			tc.world.indexed = true
			d, _ := tc.world.deliverer()
			if got := d.Deliver(t.Context(), claim(), "resolver"); got != tc.want {
				t.Errorf("got %t, want %t", got, tc.want)
			}
			if diff := cmp.Diff(tc.log, tc.world.log); diff != "" {
				t.Errorf("what it did (-want +got):\n%s", diff)
			}
		})
	}
}

// TestSearchNeedsNoFurtherEvidence: a row whose queue is still being read only waits for the evidence of its first claim.
func TestSearchNeedsNoFurtherEvidence(t *testing.T) {
	var before time.Time
	w := &world{visible: searching}
	d, _ := w.deliverer()
	d.ports.Evidence = asked{w, &before}
	c := claim()
	c.FreeSince = time.Now()
	d.Look(t.Context(), c, "relay")
	first := before
	c.Lease.Epoch, c.FreeSince = c.Lease.Epoch+1, c.FreeSince.Add(time.Second)
	if d.Look(t.Context(), c, "relay"); !before.Equal(first) {
		t.Errorf("got evidence up to %s, want up to %s", before, first)
	}
}

func TestLook(t *testing.T) {
	for name, tc := range map[string]struct {
		world          world
		visible, known bool
	}{
		"visible":      {world{copies: 1}, true, true},
		"not visible":  {world{}, false, true},
		"not settled":  {world{wait: time.Second}, false, false},
		"not answered": {world{visible: unsent}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			d, _ := tc.world.deliverer()
			if visible, known := d.Look(t.Context(), claim(), "relay"); visible != tc.visible || known != tc.known {
				t.Errorf("got visible %t, known %t, want %t, %t", visible, known, tc.visible, tc.known)
			}
		})
	}
}

// TestEvidenceReachesBehindTheLease: the evidence must cover all requests that the previous holder could have sent.
func TestEvidenceReachesBehindTheLease(t *testing.T) {
	var before time.Time
	w := &world{}
	d, _ := w.deliverer()
	d.ports.Evidence = asked{w, &before}
	c := claim()
	c.FreeSince = time.Now()
	d.Deliver(t.Context(), c, "resolver")
	if want := c.FreeSince.Add(-txn.DefaultTiming().Quiet()); !before.Equal(want) {
		t.Errorf("asked about what arrived before %s, want %s", before, want)
	}
}

// asked is a fake Evidence that records the time passed to Settled, and never makes a claim wait.
type asked struct {
	*world
	before *time.Time
}

func (a asked) Settled(_, _ string, before time.Time) (time.Duration, bool) {
	*a.before = before
	return 0, true
}

func TestGiveBack(t *testing.T) {
	w := &world{}
	d, _ := w.deliverer()
	d.GiveBack(t.Context(), nil, nil)
	d.GiveBack(t.Context(), []txn.Claim{claim(), claim()}, nil)
	d.GiveBack(t.Context(), []txn.Claim{claim()}, fmt.Errorf("it is: %w", txn.Errorf(txn.CodeBrokerUnavailable, "no topic")))
	if diff := cmp.Diff([]string{`give 2 back 0s ""`, `give 1 back 0s "no topic"`}, w.log); diff != "" {
		t.Errorf("leases given back (-want +got):\n%s", diff)
	}
}

func TestBackOff(t *testing.T) {
	timing := txn.DefaultTiming()
	d, _ := (&world{}).deliverer()
	first, most := timing.FirstBackoff, timing.LongestBackoff
	for attempts, want := range map[int]time.Duration{0: first, 1: first, 2: 2 * first, 4: 8 * first, 8: most, 1 << 30: most} {
		if got := d.backOff(attempts); got != want {
			t.Errorf("after %d attempts: got %s, want %s", attempts, got, want)
		}
	}
}

// TestRecount: if a message was delivered because an earlier delivery seemed to have failed, its copies are counted once,
// after RecountAfter.
func TestRecount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		d, recounts := w.deliverer()
		d.Deliver(t.Context(), claim(), "resolver")
		w.log, w.copies = nil, 3
		time.Sleep(txn.DefaultTiming().RecountAfter - 1)
		recounts.CountDue(t.Context())
		if len(w.log) > 0 {
			t.Errorf("counted too early: %v", w.log)
		}
		time.Sleep(time.Nanosecond)
		recounts.CountDue(t.Context())
		recounts.CountDue(t.Context())
		if diff := cmp.Diff([]string{"look for 1, indexed: false"}, w.log); diff != "" {
			t.Errorf("looks (-want +got):\n%s", diff)
		}
		var suspected dto.Metric
		if err := d.metrics.DuplicatesSuspected.(prometheus.Counter).Write(&suspected); err != nil || suspected.GetCounter().GetValue() != 2 {
			t.Errorf("got %v suspected duplicates, %v, want 2", suspected.GetCounter(), err)
		}
		for range recountsKept + 1 {
			d.Recount(claim())
		}
		if got := len(recounts.list); got != recountsKept || recounts.list[0].claim.Message.Body != nil {
			t.Errorf("%d recounts are kept, want %d, without bodies", got, recountsKept)
		}
	})
}

// gone is a world in which broker "a" is declared gone for good.
type gone struct {
	*world
	answers bool // the broker is back
}

func (g gone) IsRetired(broker string) bool { return broker == "a" }
func (g gone) IsGone(broker string) bool    { return broker == "a" && !g.answers }

func (g gone) MoveAll(_ context.Context, moves []txn.Move) (map[string]bool, error) {
	moved := make(map[string]bool)
	for _, m := range moves {
		g.note("move %s to %s: %s", m.Lease.ID, m.To.Queue, m.Why)
		moved[m.Lease.ID] = !g.lost
	}
	return moved, nil
}

// TestRerouteRetired: messages of a gone broker are moved without asking it. Messages that it may have made visible count as
// suspected duplicates.
func TestRerouteRetired(t *testing.T) {
	w := &world{}
	d, _ := w.deliverer()
	d.ports.Retired = gone{world: w}
	unsent, other := claim(), claim()
	unsent.Lease.ID, unsent.Unsent = "2", true
	other.Lease.ID, other.Message.Queue.Broker = "3", "b"
	rest := d.RerouteRetired(t.Context(), []txn.Claim{claim(), unsent, other}, "resolver")
	if len(rest) != 1 || rest[0].Lease.ID != "3" {
		t.Errorf("got the rest %+v, want the message of the other broker", rest)
	}
	want := []string{
		"move 1 to b:2: broker a was declared gone for good; it may have made the message visible before",
		"move 2 to b:2: broker a was declared gone for good", "wake t on b", "wake t on b",
	}
	if diff := cmp.Diff(want, w.log); diff != "" {
		t.Errorf("actions (-want +got):\n%s", diff)
	}
	var suspected dto.Metric
	if err := d.metrics.DuplicatesSuspected.(prometheus.Counter).Write(&suspected); err != nil || suspected.GetCounter().GetValue() != 1 {
		t.Errorf("got %v suspected duplicates, %v, want 1", suspected.GetCounter(), err)
	}
}

// TestRetiredBrokerIsBack: messages that the broker has made visible stay there, and only the others move to another queue.
func TestRetiredBrokerIsBack(t *testing.T) {
	for copies, want := range map[int][]string{
		1: {"look for 1, indexed: true", "look for 1, indexed: true", "mark 1", "delivered of 1 by resolver: an earlier attempt had made it visible"},
		0: {"look for 1, indexed: true", "reroute 1 to b:2 as fresh: broker a was declared gone for good", "wake t on b", "rollback half, bounded: false"},
	} {
		w := &world{indexed: true, copies: copies, removed: true}
		d, _ := w.deliverer()
		d.ports.Retired = gone{world: w, answers: true}
		if got := d.Deliver(t.Context(), claim(), "resolver"); got != (copies > 0) {
			t.Errorf("with %d copies there: got delivered %t", copies, got)
		}
		if diff := cmp.Diff(want, w.log); diff != "" {
			t.Errorf("with %d copies there (-want +got):\n%s", copies, diff)
		}
	}
}

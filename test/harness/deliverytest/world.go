// Package deliverytest has the fake on which the unit tests of internal/delivery
// and its packages run.
package deliverytest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// Possible errors of a broker and the database.
var (
	ErrUnsent    = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Detail: "unreachable"}
	ErrBusy      = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonBusy, Detail: "busy"}
	ErrNoQueue   = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonNoQueue, Detail: "no queue"}
	ErrMaybeSent = &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent, Detail: "silent"}
	ErrSearching = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSearching, Detail: "searching"}
	ErrHalfGone  = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonHalfGone}
	ErrAway      = errors.New("away")
)

// World is a fake of the database, the brokers, the router and the evidence. It
// gives the answers that the test wants, and records the calls.
type World struct {
	mu    sync.Mutex
	log   []string
	board *health.Board

	// The database:
	Foreign, Held, LeaseLost              bool
	Rerouted                              bool // the row has left its queue since Decide
	Resolution                            txn.Resolution
	RowTag                                string    // of the row that Decide returns
	RowState                              txn.State // of that row
	RowBody                               string    // of that row
	DueSizes                              []int     // sizes of the next results of ClaimDue
	OutboxRows                            []txn.Claim
	Keys                                  map[string][]txn.Claim // by shard key
	AreKeysStuck                          bool                   // their heads are late, and not due
	WaitingGroups                         []txn.Group
	Count                                 txn.Pending
	OwnErr, DecideErr, ClaimErr, FlushErr error
	GroupsErr, CountErr                   error
	QueryTime                             time.Duration // that a call of Groups or KeyHeads takes

	// The brokers:
	RefusedID, StuckID   string                    // the ids of a message that is refused for good, and of one that cannot be sent
	SendErrs             []error                   // results of the next sends and ends; nil: done
	Copies               map[string]int            // by id
	HalvesSentAt         map[txn.Queue][]time.Time // of the committed half messages in each queue
	AttemptHalves        []txn.Message             // the result of Attempts
	FindErr              error
	UnsureID             string // the id of a message whose search is unfinished
	SendTime, SearchTime time.Duration
	Sizes                map[string]int // 100 by default
	Deadlines            []time.Time    // writeBefore of each send
	Silent, Full         string         // brokers that do not answer, or do not store
	Refusing             string         // a broker whose breaker is open
	FullFor              int            // all brokers are full for this number of questions

	// The queues:
	QueueUnread           bool
	RemovedFor            int // the queue is removed for this number of questions
	RemovedErr, ChooseErr error
	Retired               []string

	// The evidence:
	Behind bool
	Lag    time.Duration // by which the evidence is behind the present
	Goal   time.Time     // the time of the last call of Expired
}

// RunInBackground runs a loop during the test, and stops it at the end.
func RunInBackground(t *testing.T, loop func(context.Context)) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { loop(ctx) })

	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

// Claims returns claims on rows without half messages in queue a:1, for ids of
// the form "1", "2*" (claimed before), "3/k" (ordered, of shard key k), "4h"
// (with a half message) or "5@" (in queue a:2).
func Claims(specs ...string) (claims []txn.Claim) {
	for _, spec := range specs {
		marked, key, ordered := strings.Cut(spec, "/")
		id := strings.TrimRight(marked, "*h@")
		marks := marked[len(id):]

		claims = append(claims, txn.Claim{
			Lease: txn.Lease{ID: id, WriteBefore: time.Now().Add(txn.DefaultTiming().WriteTimeout)},
			Half:  txn.Half{UniqKey: id, Broker: "a"},
			Message: txn.Message{
				TxID:     id,
				Topic:    "t",
				ShardKey: key,
				Queue:    txn.Queue{Broker: "a", ID: 1 + strings.Count(marks, "@")},
				Body:     []byte("{}"),
			},
			Outbox:   !strings.Contains(marks, "h"),
			Ordered:  ordered,
			Attempts: 1 + strings.Count(marks, "*"),
		})
	}

	return claims
}

// Record adds a call to the log.
func (w *World) Record(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.log = append(w.log, fmt.Sprintf(format, args...))
}

// Calls returns and forgets the log, without the calls that begin with one of
// the words.
func (w *World) Calls(without ...string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()

	log := slices.DeleteFunc(w.log, func(call string) bool { return slices.Contains(without, strings.Fields(call)[0]) })
	w.log = nil

	return log
}

// WantCalls compares two lists of calls.
func WantCalls(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("calls (-want +got):\n%s", cmp.Diff(want, got))
	}
}

// Want compares the calls since the last comparison.
func (w *World) Want(t *testing.T, want ...string) {
	t.Helper()
	WantCalls(t, w.Calls(), want...)
}

// OwnHalf implements delivery.Store.
func (w *World) OwnHalf(context.Context, string, string) (bool, error) { return !w.Foreign, w.OwnErr }

// Decide implements delivery.Store.
func (w *World) Decide(_ context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	w.Record("decide %s for %s", h.UniqKey, m.TxID)

	t := &txn.Transaction{
		ID: m.TxID, Kind: m.Kind, Topic: "t", Tag: w.RowTag, State: w.RowState, MessageID: "original",
		Route: txn.Route{Queue: txn.Queue{Broker: "a", ID: 1}},
	}
	if w.Resolution == txn.ResolutionDelivered {
		t.Delivery = txn.DeliveryDelivered
	}

	return w.Resolution, t, w.DecideErr
}

// Payload implements delivery.Store.
func (w *World) Payload(context.Context, string) ([]byte, error) { return []byte(w.RowBody), nil }

// EndAttempt implements delivery.Store.
func (w *World) EndAttempt(_ time.Time, committed bool) { w.Record("attempt committed: %t", committed) }

// Reopen implements courier.Store.
func (w *World) Reopen(_ context.Context, m txn.Message, _ string) error {
	w.Record("reopen %s", m.TxID)
	return nil
}

// Groups implements delivery.Store.
func (w *World) Groups(context.Context) ([]txn.Group, error) {
	w.Record("groups")
	time.Sleep(w.QueryTime)

	return w.WaitingGroups, w.GroupsErr
}

// KeyHeads implements delivery.Store.
func (w *World) KeyHeads(_ context.Context, _, after string, _ []string, limit int) (heads []txn.KeyHead, _ error) {
	w.Record("scan after %q", after)
	time.Sleep(w.QueryTime)

	for _, key := range slices.Sorted(maps.Keys(w.Keys)) {
		if key > after && len(heads) < limit {
			heads = append(heads, txn.KeyHead{ShardKey: key, Due: !w.AreKeysStuck, Late: w.AreKeysStuck})
		}
	}

	return heads, w.GroupsErr
}

// ClaimDue implements delivery.Store.
func (w *World) ClaimDue(_ context.Context, brokers []string, _ int) ([]txn.Claim, error) {
	w.Record("claim of %s", strings.Join(brokers, " "))
	if len(w.DueSizes) == 0 {
		return nil, w.ClaimErr
	}

	n := w.DueSizes[0]
	w.DueSizes = w.DueSizes[1:]
	return slices.Repeat(Claims("1h"), n), nil
}

// ClaimOne implements delivery.Store.
func (w *World) ClaimOne(_ context.Context, id, uniqKey string) (txn.Claim, bool, error) {
	w.Record("claim %s with %s", id, uniqKey)
	if w.Rerouted {
		return Claims(id + "@")[0], true, nil
	}
	return Claims(id + "h")[0], !w.Held, nil
}

// ClaimOutbox implements delivery.Store.
func (w *World) ClaimOutbox(_ context.Context, broker, topic string, _ int) (claims []txn.Claim, _ error) {
	w.Record("claim %s of %s", topic, broker)
	claims = w.OutboxRows
	w.OutboxRows = nil
	return claims, nil
}

// ClaimKeys implements delivery.Store.
func (w *World) ClaimKeys(_ context.Context, _ string, keys, _ []string, limit int) (claims []txn.Claim, err error) {
	w.Record("claim %d keys, %d each", len(keys), limit)

	for _, key := range keys {
		claims = append(claims, w.Keys[key]...)
		delete(w.Keys, key)
	}

	return claims, w.ClaimErr
}

// MarkDelivered implements courier.Store.
func (w *World) MarkDelivered(id string, _ time.Time, _ bool) { w.Record("mark %s", id) }

// FlushMarks implements courier.Store.
func (w *World) FlushMarks(context.Context) error {
	w.Record("flush")
	return w.FlushErr
}

// Defer implements courier.Store.
func (w *World) Defer(_ context.Context, l txn.Lease, wait time.Duration, reason string) error {
	w.Record("defer %s for %s: %.24s", l.ID, wait, reason)
	return nil
}

// GiveBack implements courier.Store.
func (w *World) GiveBack(_ context.Context, leases []txn.Lease, wait time.Duration, reason string) error {
	call := "give"
	for _, l := range leases {
		call += " " + l.ID
	}
	call += " back"
	if wait > 0 {
		call += " for " + wait.String()
	}

	w.Record("%s", strings.TrimSuffix(call+": "+reason, ": "))
	return nil
}

// Renew implements courier.Store.
func (w *World) Renew(_ context.Context, l txn.Lease) (txn.Lease, bool, error) {
	w.Record("renew %s", l.ID)
	l.WriteBefore = time.Now().Add(txn.DefaultTiming().WriteTimeout)

	return l, !w.LeaseLost, nil
}

// Park implements courier.Store.
func (w *World) Park(_ context.Context, l txn.Lease, reason string) error {
	w.Record("park %s: %s", l.ID, reason)
	return nil
}

// Reroute implements courier.Store.
func (w *World) Reroute(_ context.Context, moves []txn.Move) (map[string]bool, error) {
	held := make(map[string]bool)
	for _, m := range moves {
		w.Record("move %s to %s: %s", m.Lease.ID, m.To.Queue, m.Why)
		held[m.Lease.ID] = !w.LeaseLost
	}

	return held, nil
}

// AddEvent implements courier.Store.
func (w *World) AddEvent(id string, e txn.Event) {
	w.Record("%s", strings.TrimSuffix(fmt.Sprintf("event %s of %s: %s", e.Kind, id, e.Detail), ": "))
}

// Notify implements delivery.Store.
func (w *World) Notify(context.Context) error {
	w.Record("notify")
	return nil
}

// Pending implements delivery.Store.
func (w *World) Pending(context.Context) (txn.Pending, error) {
	w.Record("count")
	return w.Count, w.CountErr
}

// Waiting implements delivery.Store.
func (w *World) Waiting(context.Context) (map[string]int64, error) {
	if w.Count.Count == 0 {
		return nil, nil
	}
	return map[string]int64{"a": 1, "b": w.Count.Count - 1}, nil
}

// SetPendingReason implements delivery.Store.
func (w *World) SetPendingReason(_ context.Context, broker, reason string, _ int) error {
	w.Record("reason in rows of %s: %s", broker, reason)
	return nil
}

// ClearPendingReason implements delivery.Store.
func (*World) ClearPendingReason(context.Context, string, string, int) (int64, error) { return 0, nil }

// Brokers implements delivery.Broker.
func (*World) Brokers() []string { return []string{"a", "b"} }

// Probe implements delivery.Broker.
func (*World) Probe(context.Context, string) error { return nil }

// End implements delivery.Broker.
func (w *World) End(_ context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	w.Record("%s %s", d, h.UniqKey)
	if d == txn.DecisionRollback {
		return nil
	}
	return w.answer([]string{h.UniqKey}, writeBefore)
}

// Send implements delivery.Broker.
func (w *World) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	return w.SendBatch(ctx, []*txn.Message{&m}, writeBefore)
}

// SendBatch implements delivery.Broker.
func (w *World) SendBatch(_ context.Context, messages []*txn.Message, writeBefore time.Time) error {
	ids := make([]string, len(messages))
	for i, m := range messages {
		ids[i] = m.TxID
	}

	w.Record("send %s", strings.Join(ids, " "))
	return w.answer(ids, writeBefore)
}

func (w *World) answer(ids []string, writeBefore time.Time) (err error) {
	time.Sleep(w.SendTime)

	w.mu.Lock()
	defer w.mu.Unlock()
	w.Deadlines = append(w.Deadlines, writeBefore)

	switch {
	case writeBefore.IsZero():
		return errors.New("a delivery has no deadline")
	case w.RefusedID != "" && slices.Contains(ids, w.RefusedID):
		return &txn.SendError{Outcome: txn.RefusedForGood, Reason: txn.ReasonTooLarge, Detail: "too large", Limit: 1}
	case w.StuckID != "" && slices.Contains(ids, w.StuckID):
		return ErrMaybeSent
	case len(w.SendErrs) > 0:
		err = w.SendErrs[0]
		w.SendErrs = w.SendErrs[1:]
	}

	return err
}

// Size implements delivery.Broker.
func (w *World) Size(m *txn.Message) int { return max(w.Sizes[m.TxID], 100) }

// Visible implements courier.Index.
func (w *World) Visible(_ context.Context, m txn.Message, _ int64, _ time.Time, _ bool) (txn.Copies, error) {
	w.Record("look for %s", m.TxID)
	time.Sleep(w.SearchTime)

	if m.TxID == w.UnsureID {
		return txn.Copies{}, ErrSearching
	}
	return txn.Copies{Whole: w.Copies[m.TxID]}, w.FindErr
}

// CommittedHalves implements delivery.Index.
func (w *World) CommittedHalves(_ context.Context, m txn.Message) ([]time.Time, error) {
	return w.HalvesSentAt[m.Queue], w.FindErr
}

// Attempts implements delivery.Index.
func (w *World) Attempts(context.Context, string) ([]txn.Message, error) {
	return w.AttemptHalves, w.FindErr
}

// Choose implements courier.Router.
func (w *World) Choose(context.Context, txn.Message) (txn.Route, error) {
	return txn.Route{Queue: txn.Queue{Broker: "b", ID: 2}}, w.ChooseErr
}

// Removed implements courier.Router.
func (w *World) Removed(context.Context, string, txn.Queue) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.RemovedFor--
	return w.RemovedFor >= 0, w.RemovedErr
}

// Unread implements courier.Router.
func (w *World) Unread(string, txn.Queue) bool { return w.QueueUnread }

// RetiredBrokers implements courier.Router.
func (w *World) RetiredBrokers() []string { return w.Retired }

// Health is a real health board, except that the world's fields set the worst states.
type Health struct {
	*health.Board
	world *World
}

// Health returns the health board of the world's brokers.
func (w *World) Health() Health {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.board == nil {
		w.board = health.NewBoard(txn.DefaultTiming())
	}

	return Health{Board: w.board, world: w}
}

// State implements delivery.Health. A broker answers even if no probe was sent.
func (h Health) State(broker string) health.State {
	w := h.world
	w.mu.Lock()
	defer w.mu.Unlock()

	w.FullFor--

	switch {
	case broker == w.Silent:
		return health.Silent
	case w.FullFor >= 0 || strings.Contains(w.Full, broker):
		return health.Failing
	case broker == w.Refusing:
		return health.Refusing
	default:
		return max(h.Board.State(broker), health.Healthy)
	}
}

// Indexed implements delivery.Evidence.
func (*World) Indexed(string) bool { return true }

// KeepsUp implements delivery.Evidence.
func (w *World) KeepsUp(string) bool { return !w.Behind }

// Claimable implements delivery.Evidence.
func (*World) Claimable(brokers []string) []string { return brokers }

// Degraded implements delivery.Evidence.
func (*World) Degraded() map[string]string { return nil }

// Expired implements delivery.Evidence.
func (w *World) Expired(_, _ string, before time.Time) (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.Goal = before
	return max(0, time.Until(before.Add(w.Lag))), true
}

// Wake records that the delivery of a row was started.
func (w *World) Wake(at txn.Waiting) { w.Record("wake %s on %s", at.Topic, at.Broker) }

// NewMetrics returns metrics with a registry of their own.
func NewMetrics() *metrics.Metrics { return metrics.New(instruments.In(prometheus.NewRegistry())) }

// TooLarge is the reason of a message that the fake broker refuses.
const TooLarge = "too large; the body has 2 bytes, and the limit is 1 bytes (maxMessageSize)"

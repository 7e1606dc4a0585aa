package flow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// world fakes all dependencies of a Service. A test overrides a method by
// setting its function field. The method takeRecords returns the recorded calls.
type world struct {
	t       *testing.T
	service *Service
	kinds   []*txn.Kind
	timing  txn.Timing

	route     func(ctx context.Context) (txn.Route, error)
	known     func() (txn.Route, error)
	readable  func() bool
	sendHalf  func(ctx context.Context, m txn.Message) (txn.Half, error)
	end       func(ctx context.Context, d txn.Decision, writeBefore time.Time) error
	run       func(a *txn.Attempt) txn.Outcome
	prepare   func(a *txn.Attempt) txn.Outcome
	take      func(choices []txn.Choice) error
	renew     func(ctx context.Context, l txn.Lease) (txn.Lease, bool, error)
	awaitHead func(ctx context.Context) bool
	find      func(ctx context.Context, id string) (*txn.Transaction, error)
	// beforeCheck stands for the work of the store before it checks an id, such as preparing statements.
	beforeCheck func() error
	silent      bool
	late        bool // new messages would wait
	held        bool // a repair holds the messages
	leaseLost   bool
	full        bool // the outbox's memory is full

	mu        sync.Mutex
	log       []string
	open      map[time.Time]string // how each attempt ended, by its start time; "" while it is under way
	rows      map[string]*txn.Transaction
	undecided map[string]*txn.Attempt
	keys      int
}

var testQueue = txn.Queue{Broker: "broker-a", ID: 1}

// newWorld has the kinds plain, ordered, fallback, outbox, handler, handler-outbox,
// external and external-outbox, each with a timeout of five seconds.
func newWorld(t *testing.T) *world {
	w := &world{
		t:         t,
		timing:    txn.DefaultTiming(),
		rows:      make(map[string]*txn.Transaction),
		undecided: make(map[string]*txn.Attempt),
		open:      make(map[time.Time]string),
	}

	for name, change := range map[string]func(*txn.Kind){
		"plain":    func(*txn.Kind) {},
		"ordered":  func(k *txn.Kind) { k.Ordered = true },
		"external": func(k *txn.Kind) { k.Local = txn.LocalExternal },
		"external-outbox": func(k *txn.Kind) {
			k.Local = txn.LocalExternal
			k.Via = txn.ViaOutbox
			k.ResultLimit = 20
		},
		"handler": func(k *txn.Kind) { k.Local = txn.LocalHandler },
		"handler-outbox": func(k *txn.Kind) {
			k.Local = txn.LocalHandler
			k.Via = txn.ViaOutbox
		},
		"fallback": func(k *txn.Kind) { k.Fallback = txn.FallbackOutbox },
		"outbox":   func(k *txn.Kind) { k.Via = txn.ViaOutbox },
	} {
		kind := &txn.Kind{Name: name, Destination: txn.Destination{Topic: "orders"}, Timeout: 5 * time.Second}
		change(kind)
		w.kinds = append(w.kinds, kind)
	}

	config := Config{
		MaxInFlight: 100,
		Timing:      w.timing,
		Health:      health.NewBoard(w.timing),
		Reached:     func(point string) { w.record("reached " + point) },
	}
	w.service = NewService(config, w.kinds, w, w, w, fakeDeliveries{w},
		metrics.New(instruments.In(prometheus.NewRegistry())),
		slog.New(slog.DiscardHandler))
	return w
}

func (w *world) record(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, what)
}

// takeRecords returns the calls that were recorded since it was last called.
func (w *world) takeRecords() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { w.log = nil }()
	return w.log
}

func (w *world) wantRecords(want ...string) {
	w.t.Helper()
	if got := w.takeRecords(); !slices.Equal(got, want) {
		w.t.Errorf("got %q, want %q", got, want)
	}
}

func (w *world) submit(kind, id string) (*txn.Transaction, error) {
	return w.service.Submit(context.Background(), newRequest(kind, id))
}

func newRequest(kind, id string) txn.Request {
	return txn.Request{Kind: kind, ID: id, ShardKey: "acme", Payload: json.RawMessage(`{"n":1}`)}
}

func (w *world) stages(kind string) txn.Stages { return *w.service.kinds[kind].stages }

// The methods below implement the dependencies of a Service.

func (w *world) Route(ctx context.Context, _ txn.Destination, _ txn.SelectorInput) (txn.Route, error) {
	if w.route != nil {
		return w.route(ctx)
	}
	return txn.Route{Queue: testQueue}, nil
}

func (w *world) RouteKnown(context.Context, txn.Destination, txn.SelectorInput) (txn.Route, error) {
	if w.known != nil {
		return w.known()
	}
	return txn.Route{Queue: testQueue}, nil
}

func (w *world) Refresh(context.Context, string) { w.record("refresh") }

func (w *world) Readable(string, txn.Queue) bool { return w.readable == nil || w.readable() }

func (w *world) NewUniqKey() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.keys++
	return fmt.Sprintf("key-%d", w.keys)
}

func (w *world) SendHalf(ctx context.Context, m txn.Message) (txn.Half, error) {
	w.record("half " + m.UniqKey)
	if w.sendHalf != nil {
		return w.sendHalf(ctx, m)
	}
	return txn.Half{UniqKey: m.UniqKey, Broker: m.Queue.Broker}, nil
}

func (w *world) End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	w.record(string(d) + " " + h.UniqKey)
	if w.end != nil {
		return w.end(ctx, d, writeBefore)
	}
	return nil
}

func (w *world) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	if w.find != nil {
		return w.find(ctx, id)
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if t, ok := w.rows[id]; ok {
		found := *t
		return &found, nil
	}
	return nil, txn.ErrNotFound
}

func (w *world) KnownIDs(ctx context.Context, ids []string) (map[string]bool, error) {
	known := make(map[string]bool)
	for _, id := range ids {
		_, err := w.Find(ctx, id)
		if err != nil && !errors.Is(err, txn.ErrNotFound) {
			return nil, err
		}
		known[id] = err == nil
	}

	return known, nil
}

func (w *world) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	if _, bounded := ctx.Deadline(); bounded || ctx.Done() != nil {
		w.t.Error("the local transaction can be cancelled, and with it its COMMIT")
	}
	if a.MayRepeat && a.Kind.Local == txn.LocalHandler {
		w.t.Error("a handler runs before its id is looked up")
	}

	if w.beforeCheck != nil {
		if err := w.beforeCheck(); err != nil {
			return txn.Outcome{Kind: txn.OutcomeFailed, Err: err}
		}
	}
	if o, taken := w.checkID(a); taken {
		return o
	}
	if w.run != nil {
		return w.run(a)
	}
	return w.commit(a)
}

// checkID is the store's own check of an id.
func (w *world) checkID(a *txn.Attempt) (o txn.Outcome, taken bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	row := w.rows[a.Request.ID]
	if !a.MayRepeat || row == nil || row.Abandoned {
		return o, false
	}
	return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: new(*row)}, true
}

// commit writes the attempt's row.
func (w *world) commit(a *txn.Attempt) txn.Outcome {
	w.mu.Lock()
	defer w.mu.Unlock()

	t := &txn.Transaction{
		ID:          a.Request.ID,
		Kind:        a.Kind.Name,
		State:       txn.StateCommitted,
		Delivery:    txn.DeliveryPending,
		ShardKey:    a.Request.ShardKey,
		Topic:       a.Kind.Topic,
		Route:       a.Route,
		MessageID:   a.Half.UniqKey,
		Fingerprint: a.Fingerprint,
		Ordered:     a.Kind.Ordered,
		CreatedAt:   a.CreatedAt,
	}
	w.rows[t.ID] = t

	answer := *t
	return txn.Outcome{
		Kind:        txn.OutcomeCommitted,
		Transaction: &answer,
		Lease:       txn.Lease{ID: t.ID, Epoch: 1, WriteBefore: time.Now().Add(w.timing.WriteTimeout)},
		Head:        true,
		Leased:      a.WantsLease,
	}
}

func (w *world) Begin() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()

	began := time.Now().Add(time.Duration(len(w.open)))
	w.open[began] = ""
	return began
}

// EndAttempt records how an attempt ended. Only the first call for an attempt counts.
func (w *world) EndAttempt(began time.Time, committed bool) {
	how := map[bool]string{false: "not committed", true: "committed"}[committed]

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open[began] == "" {
		w.open[began] = how
	}
}

func (w *world) Renew(ctx context.Context, l txn.Lease) (txn.Lease, bool, error) {
	w.record("renew")
	if w.renew != nil {
		return w.renew(ctx, l)
	}
	l.WriteBefore = time.Now().Add(w.timing.WriteTimeout)
	return l, true, nil
}

func (w *world) Release(context.Context, txn.Lease) (bool, error) {
	w.record("release")
	return !w.leaseLost, nil
}

func (w *world) AwaitHead(ctx context.Context, _ *txn.Transaction) bool {
	return w.awaitHead == nil || w.awaitHead(ctx)
}

func (w *world) MarkDelivered(id string, at time.Time, _ bool) {
	w.record("mark")

	w.mu.Lock()
	defer w.mu.Unlock()
	w.rows[id].Delivery = txn.DeliveryDelivered
	w.rows[id].DeliveredAt = at
}

func (w *world) Redeliver(ctx context.Context, id, _ string) (*txn.Transaction, error) {
	return w.Find(ctx, id)
}

func (w *world) Add(a *txn.Attempt) {
	w.record("undecided")

	w.mu.Lock()
	defer w.mu.Unlock()
	w.undecided[a.Request.ID] = a
}

// resolve forgets the undecided attempt with the id, as the deliveries do when
// the row has the outcome.
func (w *world) resolve(id string) {
	w.mu.Lock()
	a := w.undecided[id]
	delete(w.undecided, id)
	w.mu.Unlock()

	a.Decided()
}

// fakeDeliveries lets world implement Deliveries. It is a separate type because
// Deliveries.Find and Store.Find have different signatures.
type fakeDeliveries struct{ *world }

func (h fakeDeliveries) Find(id string) *txn.Attempt {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.undecided[id]
}

func (w *world) Outlook(txn.Waiting) txn.Outlook {
	switch {
	case w.silent:
		return txn.OutlookDown
	case w.late:
		return txn.OutlookLate
	default:
		return txn.OutlookPrompt
	}
}

func (w *world) Explain(_ txn.Waiting, stored string) string { return stored }

func (w *world) Takes(txn.Waiting) bool { return !w.silent }

func (w *world) Buffer(c txn.Claim) bool {
	w.record("buffer " + string(c.Message.Body))
	return !w.full
}

func (w *world) Wake(txn.Waiting) { w.record("wake") }

func (w *world) IsHeld(txn.Waiting, txn.Lease) bool { return w.held }

func (w *world) WakeAll(txn.Waiting) { w.record("wake all") }

func (w *world) Prepare(_ context.Context, a *txn.Attempt) txn.Outcome {
	if o, taken := w.checkID(a); taken {
		return o
	}
	if w.prepare != nil {
		return w.prepare(a)
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	t := &txn.Transaction{
		ID:          a.Request.ID,
		Kind:        a.Kind.Name,
		State:       txn.StatePrepared,
		Delivery:    txn.DeliveryNone,
		ShardKey:    a.Request.ShardKey,
		Topic:       a.Kind.Topic,
		Route:       a.Route,
		MessageID:   a.Half.UniqKey,
		Fingerprint: a.Fingerprint,
		Ordered:     a.Kind.Ordered,
		CreatedAt:   a.CreatedAt,
	}
	w.rows[t.ID] = t

	answer := *t
	return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: &answer}
}

func (w *world) FindPrepared(_ context.Context, ids []string) (map[string]txn.Prepared, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	found := make(map[string]txn.Prepared)
	for _, id := range ids {
		if t := w.rows[id]; t != nil && t.State == txn.StatePrepared {
			found[id] = txn.Prepared{ID: id, Kind: t.Kind, Topic: t.Topic, ShardKey: t.ShardKey, Ordered: t.Ordered}
		}
	}
	return found, nil
}

func (w *world) TakeDecisions(_ context.Context, choices []txn.Choice) (decided []txn.Decided, err error) {
	if w.take != nil {
		if err := w.take(choices); err != nil {
			return nil, err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for _, c := range choices {
		t := w.rows[c.Prepared.ID]
		if t.State != txn.StatePrepared {
			continue
		}

		t.State = txn.StateRolledBack
		t.Result = c.Result
		if c.Decision == txn.DecisionCommit {
			t.State = txn.StateCommitted
			t.Delivery = txn.DeliveryPending
		}

		answer := *t
		decided = append(decided, txn.Decided{
			Transaction: &answer,
			Half:        txn.Half{UniqKey: t.MessageID, Broker: t.Route.Queue.Broker, FromCheck: true},
			Outbox:      t.Kind == "external-outbox",
			Lease:       txn.Lease{ID: t.ID, Epoch: 1, WriteBefore: time.Now().Add(w.timing.WriteTimeout)},
		})
	}

	return decided, nil
}

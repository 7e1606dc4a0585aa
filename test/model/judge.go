package model

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/database"
	"github.com/txsvc/txsvc/test/model/world"
)

// judge compares each event with the promises of the service, at the moment
// when it happens. It is safe for concurrent use.
type judge struct {
	w *world.World

	mu           sync.Mutex
	violations   []string
	committed    map[string]*outcome // committed transactions by id
	byKey        map[string]*outcome // the same by UNIQ_KEY; a transaction may have had several
	rolledBack   map[string]bool     // UNIQ_KEYs of half messages that were rolled back
	denied       map[string]string   // answers which said that nothing was changed, by the number of their request
	byOrderedKey map[string][]*outcome
	refusedIDs   map[string]bool // ids of prepared transactions that were rolled back
}

// outcome is a committed transaction.
type outcome struct {
	id, request, orderedKey string
	uniqKey                 string
	queue                   txn.Queue
	visible, lost           int // copies; lost counts those in queues that had been removed
	rerouted                bool
	released                bool // the row does not need its half message
	fingerprint             txn.Fingerprint
	confirmed               bool     // a broker has told a process that the message is visible
	groups                  []string // the consumer groups that got the message
	cut                     bool     // a power cut has taken a copy
	traceless               bool     // the broker has nothing to ask about since that cut, and no copy has followed
}

// wasVisible reports whether the service may act as if the message were
// visible. It cannot know that a power cut has taken a confirmed message.
func (o *outcome) wasVisible() bool { return o.visible > 0 || o.cut && o.confirmed }

// isExcused reports whether the service had no way to notice the loss of the message.
func (o *outcome) isExcused() bool { return o.confirmed && o.traceless }

func newJudge(w *world.World) *judge {
	return &judge{
		w:            w,
		committed:    make(map[string]*outcome),
		byKey:        make(map[string]*outcome),
		rolledBack:   make(map[string]bool),
		denied:       make(map[string]string),
		byOrderedKey: make(map[string][]*outcome),
		refusedIDs:   make(map[string]bool),
	}
}

// violate records a broken promise. The caller holds the mutex.
func (j *judge) violate(promise, format string, args ...any) {
	text := promise + ": " + fmt.Sprintf(format, args...)
	j.w.Trace("JUDGE", "%s", text)
	j.violations = append(j.violations, text)
}

// Committed implements database.Observer.
func (j *judge) Committed(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace("database", "commits %s with %s, number %d", r.ID, r.MessageID, r.Seq)
	request := r.Message.Traceparent
	switch before := j.committed[r.ID]; {
	case before != nil:
		j.violate("once", "%s is committed by request %s, and was by %s", r.ID, request, before.request)
		return
	case j.rolledBack[r.MessageID]:
		j.violate("final", "%s commits with half message %s, which was answered \"rollback\"", r.ID, r.MessageID)
	case j.refusedIDs[r.ID]:
		j.violate("final", "%s was rolled back, and commits", r.ID)
	case j.denied[request] != "":
		j.violate("truthful", "request %s was answered %q, and commits %s", request, j.denied[request], r.ID)
	}

	o := &outcome{id: r.ID, request: request, uniqKey: r.MessageID, queue: r.Route.Queue, fingerprint: r.Fingerprint}
	j.committed[r.ID] = o
	j.byKey[r.MessageID] = o
	if r.Ordered {
		o.orderedKey = r.Topic + " " + r.ShardKey
		j.byOrderedKey[o.orderedKey] = append(j.byOrderedKey[o.orderedKey], o)
	}
}

// RolledBack implements database.Observer.
func (j *judge) RolledBack(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace("database", "rolls %s back", r.ID)
	if j.committed[r.ID] != nil {
		j.violate("final", "%s was committed, and is rolled back", r.ID)
	}
	j.refusedIDs[r.ID] = true
}

// checkDecision checks the answer to a decision.
func (j *judge) checkDecision(id string, d txn.Decision, a txn.DecisionAnswer) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.w.Tracing() {
		j.w.Trace("client", "%s of %s: %s", d, id, answerText(a.Transaction, a.Err))
	}

	o := j.committed[id]
	e, refused := errors.AsType[*txn.Error](a.Err)
	switch {
	case a.Err == nil && d == txn.DecisionCommit && (a.Transaction.State != txn.StateCommitted || o == nil):
		j.violate("truthful", "the commit of %s was answered %s, and it is not committed", id, a.Transaction.State)
	case a.Err == nil && d == txn.DecisionRollback && (a.Transaction.State != txn.StateRolledBack || o != nil):
		j.violate("truthful", "the rollback of %s was answered %s, and it is committed", id, a.Transaction.State)
	case a.Err == nil:
		j.checkClaims(id, a.Transaction, o)
	case !refused || e.Code == txn.CodeInternal:
		j.violate("truthful", "a decision about %s was answered %v", id, a.Err)
	case e.State == txn.StateCommitted && o == nil, e.State == txn.StateRolledBack && o != nil:
		j.violate("truthful", "a decision about %s was answered %v, and that is not so", id, a.Err)
	}
}

// checkParticipants checks that no row is still prepared, and that the rows
// follow the participants' decisions. Without hasLongExpiry, a participant can
// be too late: it answers "unknown" after the expiry, and then still commits.
func (j *judge) checkParticipants(rows []database.Row, parties *parties, hasLongExpiry bool) {
	parties.mu.Lock()
	defer parties.mu.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()

	for _, r := range rows {
		if r.State == txn.StatePrepared {
			j.violate("nothing lost", "%s is still prepared", r.ID)
		}

		truth, checkDecision := parties.decisions[r.ID]
		wasLate := !hasLongExpiry && parties.unknown[r.ID]
		mayDiffer := wasLate || parties.disputed[r.ID] || r.Kind == "external unasked"
		if !checkDecision || mayDiffer {
			continue
		}
		if (truth == txn.DecisionCommit) != (j.committed[r.ID] != nil) {
			j.violate("atomic", "the participant decided %s of %s, and the row is %s", truth, r.ID, r.State)
		}
	}
}

// Delivered implements database.Observer.
func (j *judge) Delivered(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if o := j.committed[r.ID]; o == nil || !o.wasVisible() {
		j.violate("truthful", "the row of %s says \"delivered\", and no consumer sees the message", r.ID)
	}
}

// Routed implements database.Observer.
func (j *judge) Routed(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	o := j.committed[r.ID]
	if o.visible > 0 && o.queue != r.Route.Queue {
		j.violate("routed", "the message of %s is in queue %s, the row says %s", r.ID, o.queue, r.Route.Queue)
	}
	o.queue = r.Route.Queue
}

// Rerouted implements database.Observer.
func (j *judge) Rerouted(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	o := j.committed[r.ID]
	j.w.Trace("database", "%s goes to %s as %s", r.ID, r.Route.Queue, r.MessageID)

	o.queue = r.Route.Queue
	o.rerouted = true
	o.confirmed = o.confirmed && o.visible > 0
}

// Released implements database.Observer.
func (j *judge) Released(r database.Row) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace("database", "%s moves to the outbox", r.ID)
	o := j.committed[r.ID]
	if o.visible > 0 {
		j.violate("once", "%s is visible, and its row says that it was never sent", r.ID)
	}
	o.released = true
}

// Ended implements broker.Observer.
func (j *judge) Ended(h txn.Half, m txn.Message, d txn.Decision) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace(h.Broker, "executes %s of %s, %s at %d", d, m.TxID, m.UniqKey, h.QueueOffset)
	if d != txn.DecisionRollback {
		return
	}

	j.rolledBack[m.UniqKey] = true
	if o := j.byKey[m.UniqKey]; o != nil && o.visible == 0 && !o.released && !o.rerouted {
		j.violate("final", "half message %s of %s is rolled back, and the row that names it is committed and not visible",
			m.UniqKey, m.TxID)
	}
}

// Visible implements broker.Observer.
func (j *judge) Visible(c broker.Copy) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace(c.Queue.Broker, "shows %s as %s in %s", c.TxID, c.UniqKey, c.Queue)
	o := j.committed[c.TxID]
	switch {
	case o == nil:
		j.violate("atomic", "a message of %s is visible, and nothing is committed", cmp.Or(c.TxID, "an index probe"))
		return
	case c.Removed:
		o.lost++
		return
	case o.uniqKey != c.UniqKey:
		j.violate("atomic", "message %s of %s is visible: it is of an attempt that did not commit", c.UniqKey, c.TxID)
	case c.Queue != o.queue && !o.rerouted:
		j.violate("routed", "the message of %s is in queue %s, the row says %s", c.TxID, c.Queue, o.queue)
	}

	o.visible++
	o.traceless = false
	if o.visible > 1 && !o.rerouted {
		j.violate("once", "the message of %s is visible %d times", c.TxID, o.visible)
	}

	for _, before := range j.byOrderedKey[o.orderedKey] {
		if before == o {
			break
		}
		if !before.wasVisible() {
			j.violate("ordered", "%s is visible before %s, which was committed first", o.id, before.id)
		}
	}
}

// Confirmed implements broker.Observer.
func (j *judge) Confirmed(m txn.Message) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if o := j.committed[m.TxID]; o != nil {
		o.confirmed = true
	}
}

// Cut implements broker.Observer.
func (j *judge) Cut(c broker.Copy, asks bool) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace(c.Queue.Broker, "loses %s as %s; it will ask about the half message: %t", c.TxID, c.UniqKey, asks)
	if o := j.committed[c.TxID]; o != nil && !c.Removed {
		o.visible--
		o.cut = true
		o.traceless = !asks
	}
}

// checkAnswer checks the answer to a request.
func (j *judge) checkAnswer(r *request, t *txn.Transaction, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.w.Tracing() {
		j.w.Trace("client", "request %s %s: %s", r.number, r.id, answerText(t, err))
	}

	o := j.committed[r.id]
	if err != nil {
		j.refused(r, o, err)
		return
	}

	j.checkClaims(r.id, t, o)
	if t.State != txn.StateCommitted {
		return
	}

	committedByOther := o != nil && o.request != r.number
	if committedByOther && !sameFingerprint(o.fingerprint, t.Fingerprint) {
		j.violate("idempotent", "request %s got the answer of another request", r.number)
	}
	if string(t.Result) != "" && string(t.Result) != r.payload {
		j.violate("idempotent", "request %s of %s with payload %s got the result %s",
			r.number, r.id, r.payload, t.Result)
	}
}

// checkClaims checks an answer against the actual outcome o, which is nil if the
// transaction has not committed.
func (j *judge) checkClaims(id string, t *txn.Transaction, o *outcome) {
	if t.State == txn.StateCommitted && o == nil {
		j.violate("truthful", "%s is called committed, and is not", id)
		return
	}
	if t.Delivery == txn.DeliveryDelivered && !o.wasVisible() && o.lost == 0 {
		j.violate("truthful", "%s is called delivered, and no consumer sees it", id)
	}
	if t.State == txn.StateCommitted && t.Route.Queue != o.queue && !o.rerouted {
		j.violate("routed", "%s is said to be in %s, the row says %s", id, t.Route.Queue, o.queue)
	}
}

// refused checks that a request with an error as its answer has changed
// nothing, and never will.
func (j *judge) refused(r *request, o *outcome, err error) {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok {
		j.violate("truthful", "request %s was answered with %v", r.number, err)
		return
	}

	if o != nil && o.request == r.number {
		j.violate("truthful", "request %s was answered %q, and has committed %s", r.number, e.Error(), r.id)
	}
	j.denied[r.number] = e.Error()

	if e.Code == txn.CodeRejected && r.payload != database.Refused {
		j.violate("truthful", "request %s was refused, which nobody did", r.number)
	}
	if e.Code == txn.CodeIdempotencyMismatch && !r.mayDiffer {
		j.violate("idempotent", "request %s of %s: %v, and all requests with this id are the same", r.number, r.id, err)
	}
	if e.Code == txn.CodeInternal {
		j.violate("truthful", "request %s was answered %v", r.number, err)
	}
}

// checkGet checks the answer to a GET. before says whether the id had committed when
// the GET was sent.
func (j *judge) checkGet(id string, before bool, t *txn.Transaction, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.w.Tracing() {
		j.w.Trace("client", "GET %s: %s", id, answerText(t, err))
	}

	if err == nil {
		j.checkClaims(id, t, j.committed[id])
	}

	notFound := err != nil && txn.CodeOf(err) == txn.CodeNotFound
	rolledBack := err == nil && t.State == txn.StateRolledBack
	if before && (notFound || rolledBack) {
		j.violate("truthful", "GET denies %s, which was committed before", id)
	}
}

func (j *judge) isCommitted(id string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.committed[id] != nil
}

func answerText(t *txn.Transaction, err error) string {
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%s, %s, %s, replayed %t", t.State, t.Delivery, t.MessageID, t.Replayed)
}

func sameFingerprint(a, b txn.Fingerprint) bool { return string(a) == string(b) }

// checkEnd checks the final state of a schedule, and returns all broken promises.
func (j *judge) checkEnd(rows []database.Row, undecided int, waited time.Duration) []string {
	j.mu.Lock()
	defer j.mu.Unlock()

	for _, r := range rows {
		if r.Delivery == txn.DeliveryPending {
			j.violate("nothing lost", "%s is still pending %v after all faults have ended: %s",
				r.ID, waited, r.PendingReason)
		}
	}

	for _, id := range sortedKeys(j.committed) {
		o := j.committed[id]
		inRemovedQueue := o.rerouted && o.lost != 0
		if o.visible == 0 && !inRemovedQueue && !o.isExcused() {
			j.violate("nothing lost", "%s is committed, and no consumer sees it", id)
		}
	}

	if undecided > 0 {
		j.violate("nothing lost", "%d half messages are undecided %v after all faults have ended", undecided, waited)
	}

	return j.violations
}

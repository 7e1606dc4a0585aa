package verify

import (
	"cmp"
	"context"
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Only the benchmark uses the audit. It is in this package because it shares
// the private readers of rows, topics and answers with Run.

// Audited describes one sort of transaction that an [Audit] checks.
type Audited struct {
	Kind    string // the kind in the service; empty: another program makes these transactions, and they have no rows
	Topic   string // only this kind may use it
	Table   string // has the business changes, with the transaction's id in the column id; only this kind may use it
	Ordered bool
}

// Audit checks a load that another program makes, such as a benchmark. Unlike a
// [Run], it does not know the requests, and the service chooses the ids. It
// compares answers, rows, business tables and messages. It is not safe for
// concurrent use.
type Audit struct {
	db      *database
	topics  *topicReader
	timeout time.Duration
	byTopic map[string]*auditedKind
	byKind  map[string]*auditedKind
}

// auditedKind has the observations about one sort of transaction.
type auditedKind struct {
	Audited
	seen map[string]*auditEntry // by id
}

// auditEntry has the observations about one transaction.
type auditEntry struct {
	Entry
	answered, delivered, pending, changed bool

	answerQueue   string
	answerMessage uint64
}

// Findings are the results of an audit. docs/faults.md#verify-your-own-stack
// describes the classes.
type Findings struct {
	Committed int            // transactions
	Visible   int            // messages
	Answered  int            // answers with status 201
	Classes   map[string]int // violations by class; empty: none
	Examples  []string       // the first violations
}

// StartAudit records the end offsets of the topics' queues. Call it before the
// load. The audit finds its rows by id, so ids must be UUIDs of version 7, as
// the service generates them, or the table must be empty.
func StartAudit(ctx context.Context, stack Stack, timeout time.Duration, sorts ...Audited) (*Audit, error) {
	a := &Audit{timeout: timeout, byTopic: map[string]*auditedKind{}, byKind: map[string]*auditedKind{}}
	var topics []string
	for _, s := range sorts {
		k := &auditedKind{Audited: s, seen: map[string]*auditEntry{}}
		a.byTopic[s.Topic] = k
		topics = append(topics, s.Topic)
		if s.Kind != "" {
			a.byKind[s.Kind] = k
		}
	}

	db, err := openDatabase(ctx, stack.DatabaseURL, "-", timeout)
	if err != nil {
		return nil, err
	}
	a.db = db
	a.db.minID = minIDAt(time.Now().Add(-time.Second))
	a.db.maxID = "~"

	a.topics, err = followTopics(ctx, stack.Broker, topics, timeout)
	if err != nil {
		a.db.close()
		return nil, err
	}

	return a, nil
}

// minIDAt returns a lower bound for the UUIDs of version 7 that are made at this
// time or later.
func minIDAt(at time.Time) string {
	digits := fmt.Sprintf("%012x", at.UnixMilli())
	return digits[:8] + "-" + digits[8:]
}

// Close closes all connections.
func (a *Audit) Close() {
	a.db.close()
	a.topics.close()
}

func (k *auditedKind) entryFor(id string) *auditEntry {
	if k.seen[id] == nil {
		k.seen[id] = &auditEntry{Entry: Entry{ID: id, Ordered: k.Ordered}}
	}
	return k.seen[id]
}

// Answered records an answer 201 to a request of any of the kinds.
func (a *Audit) Answered(text []byte) error {
	var b answerBody
	if err := json.Unmarshal(text, &b); err != nil {
		return fmt.Errorf("an answer is not as it should be: %w: %.300s", err, text)
	}

	answer := readAnswer(b.ID, Post, 201, text)
	if answer.Class != Committed || b.Kind == nil || a.byKind[*b.Kind] == nil {
		return fmt.Errorf("an answer does not say that a transaction has committed: %.300s", text)
	}

	s := a.byKind[*b.Kind].entryFor(b.ID)
	s.answered = true
	s.delivered = answer.Delivered
	s.answerQueue = answer.Queue
	s.answerMessage = hashOfID(answer.MessageID)

	return nil
}

// Check waits until no transaction is pending, and then for linger, because
// copies may come late. Then it reads and compares everything. It returns the
// findings by kind, or by topic for sorts without a kind. An error means that
// it could not read everything.
func (a *Audit) Check(ctx context.Context, linger time.Duration) (map[string]*Findings, error) {
	if err := a.awaitNothingPending(ctx); err != nil {
		return nil, err
	}
	pause.For(ctx, linger)

	if err := a.read(ctx); err != nil {
		return nil, err
	}

	found := make(map[string]*Findings)
	for _, k := range a.byTopic {
		found[cmp.Or(k.Kind, k.Topic)] = k.judge()
	}

	return found, ctx.Err()
}

func (a *Audit) awaitNothingPending(ctx context.Context) error {
	return retry(ctx, a.timeout, func(ctx context.Context) error {
		n, err := a.db.pending(ctx)
		if err == nil && n > 0 {
			err = fmt.Errorf("%d rows are pending", n)
		}
		return err
	})
}

func (a *Audit) read(ctx context.Context) error {
	err := a.db.scan(ctx, func(r *Row) {
		k := a.byKind[r.Kind]
		if k == nil || r.State != "committed" {
			return
		}

		s := k.entryFor(r.ID)
		s.Committed = true
		s.pending = r.Delivery == "pending"
		s.Key = r.ShardKey
		s.Queue = r.queue()
		s.messageID = hashOfID(packMessageID(r.MessageID))
		if r.Line != nil {
			s.Line = *r.Line
		}
	})
	if err != nil {
		return err
	}

	for _, k := range a.byTopic {
		if err := a.db.readChanges(ctx, k.Table, nil, func(id string) { k.entryFor(id).changed = true }); err != nil {
			return err
		}
	}

	return a.topics.read(ctx, func(m *Message) { a.byTopic[m.Topic].entryFor(m.transactionID()).See(m) })
}

// judge counts the kind's transactions and their violations.
func (k *auditedKind) judge() *Findings {
	f := &Findings{Classes: map[string]int{}}
	find := func(class string, s *auditEntry, _ *Entry) {
		f.Classes[class]++
		if len(f.Examples) < maxExamplesPerClass {
			f.Examples = append(f.Examples, s.ID+": "+class)
		}
	}

	list := slices.Collect(maps.Values(k.seen))
	for _, s := range list {
		s.Committed = s.Committed || k.Kind == "" && s.changed
	}

	Compare(list, false, find)

	for i, s := range list {
		f.Visible += int(s.copies)
		if s.Committed {
			f.Committed++
		}
		if s.answered {
			f.Answered++
		}

		// Compare has sorted the list by key and sequence number.
		sharesSeq := i > 0 && list[i-1].Key == s.Key && list[i-1].Line == s.Line
		lacksOwnSeq := s.Line == 0 || sharesSeq
		answerDiffers := s.answerQueue != s.Queue || s.answerMessage != s.messageID

		for class, violated := range map[string]bool{
			HalfDone:       s.Committed != s.changed,
			Inversion:      s.Ordered && s.Committed && lacksOwnSeq,
			FalseCommitted: s.answered && !s.Committed,
			FalseDiffers:   s.answered && s.Committed && answerDiffers,
			FalseDelivered: s.delivered && s.copies == 0,
			"pending":      s.pending,
		} {
			if violated {
				find(class, s, nil)
			}
		}
	}

	return f
}

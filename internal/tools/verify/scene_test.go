package verify

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// scene is an invented run with requests, answers, rows and messages. At first
// everything is right. A test breaks one thing, and checks that exactly this is
// found.
type scene struct {
	t        *testing.T
	plan     *plan
	journal  *journal
	rows     []*Row
	messages []*Message
	excuses  Excuses
	changes  []string // ids in the kind's business table; nil: there is no table
}

const (
	sceneSize = 40
	// The transaction that a test breaks; the last one, so that answering it
	// last causes no inversion.
	victim    = sceneSize - 1
	bystander = 30
)

func sceneHeader() *header {
	return &header{
		Run: "test", Seed: 7, Keys: 3, Distribution: Uniform, Count: sceneSize,
		Kinds: []Kind{
			{
				Name:    "k.one",
				Path:    "/v1/one",
				Topic:   "topic",
				Tag:     "made",
				Weight:  1,
				Payload: `{"n": {{n}}, "id": "{{id}}"}`,
			},
		},
	}
}

// newScene posts all transactions plainly. Each is answered before the next one
// is sent.
func newScene(t *testing.T, change func(*header)) *scene {
	t.Helper()

	h := sceneHeader()
	if change != nil {
		change(h)
	}
	p, err := newPlan(h)
	if err != nil {
		t.Fatal(err)
	}

	s := &scene{t: t, plan: p, journal: newJournal()}
	for n := range uint32(sceneSize) {
		row := s.rowOf(n)
		s.rows = append(s.rows, row)
		s.messages = append(s.messages, s.messageOf(row, int64(n)))
		if n != victim { // the tests add the victim's answers themselves
			s.answer(n, s.committed(n))
		}
	}

	return s
}

func (s *scene) rowOf(n uint32) *Row {
	tx := s.plan.transaction(n)
	decided := time.UnixMicro(int64(1_000_000 + n))
	seq := int64(n + 1)

	r := &Row{
		ID:        s.plan.id(n),
		Kind:      s.plan.kinds[tx.kind].Name,
		State:     "committed",
		Delivery:  "delivered",
		ShardKey:  s.plan.shardKey(tx.key),
		Topic:     s.plan.kinds[tx.kind].Topic,
		Tag:       s.plan.tag(tx),
		Broker:    "broker-a",
		QueueID:   int(tx.key),
		Selector:  "hash",
		Reason:    "r",
		MessageID: fmt.Sprintf("%032X", n+1),
		Result:    []byte(`{"a": 1, "b": [2]}`),
		CreatedAt: time.UnixMicro(int64(n)),
		DecidedAt: &decided,
		Line:      &seq,
	}

	if key := s.plan.key(tx); key != "" {
		r.Keys = []string{key}
	}
	if property := s.plan.property(tx); property != "" {
		r.Properties = map[string]string{propertyName: property}
	}

	return r
}

func (s *scene) messageOf(r *Row, offset int64) *Message {
	n, _ := s.plan.number(r.ID)
	tx := s.plan.transaction(n)
	keys := r.ID
	if len(r.Keys) > 0 {
		keys += " " + r.Keys[0]
	}

	return &Message{
		Topic:     r.Topic,
		Queue:     r.queue(),
		Offset:    offset,
		ID:        r.ID,
		Kind:      r.Kind,
		ShardKey:  r.ShardKey,
		Tag:       r.Tag,
		Keys:      keys,
		MessageID: r.MessageID,
		Property:  r.Properties[propertyName],
		Body:      s.plan.appendPayload(nil, tx),
	}
}

// committed returns the correct answer about a transaction.
func (s *scene) committed(n uint32) Answer {
	r := s.rows[n]
	return Answer{
		Class:       Committed,
		Status:      201,
		Delivered:   true,
		Queue:       r.queue(),
		MessageID:   packMessageID(r.MessageID),
		ContentHash: r.content().hash(),
	}
}

func (s *scene) replayed(n uint32) Answer {
	a := s.committed(n)
	a.Replayed = true
	return a
}

// answer records a request and its answer.
func (s *scene) answer(n uint32, a Answer) {
	s.journal.recordAnswer(n, &a, s.journal.recordRequest(n, a.Purpose, 0))
}

// drop removes the row, the message, or both.
func (s *scene) drop(n uint32, row, message bool) {
	if row {
		s.rows[n] = nil
	}
	if message {
		s.messages[n] = nil
	}
}

// allChanged gives each transaction its business change.
func (s *scene) allChanged() {
	s.changes = []string{"of another", "v-test-strange"}
	for _, r := range s.rows {
		s.changes = append(s.changes, r.ID)
	}
}

// reject turns the row into that of a rejected transaction, without a message.
func (s *scene) reject(n uint32) {
	s.rows[n].State = "rolled_back"
	s.rows[n].Delivery = "none"
	s.rows[n].RejectHash = 77
	s.rows[n].Line = nil
	s.messages[n] = nil
}

func rejected() Answer { return Answer{Class: Rejected, Status: 422, ContentHash: 77} }

// judge returns the number of violations by class.
func (s *scene) judge() (map[string]uint64, *checker) {
	c := newChecker(s.plan, s.journal)
	c.excuses = s.excuses

	for _, r := range s.rows {
		if r != nil {
			c.addRow(r)
		}
	}
	for _, m := range s.messages {
		if m != nil {
			c.addMessage(m)
		}
	}

	if s.changes != nil {
		c.kinds[0].table = "things"
	}
	for _, id := range s.changes {
		c.addChange(id)
	}

	c.judge()
	return c.found.counts, c
}

// want checks that exactly these violations are found.
func (s *scene) want(want map[string]uint64) *checker {
	s.t.Helper()

	got, c := s.judge()
	if want == nil {
		want = map[string]uint64{}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		s.t.Errorf("violations (-want +got):\n%s%v", diff, c.found.list())
	}
	return c
}

// moveAway acts as if the broker of the transaction numbered victim was
// retired: the answer says "pending", and the message is then visible on both
// the old and a new broker.
func (s *scene) moveAway(why string) {
	a := s.committed(victim)
	a.Delivered = false
	s.answer(victim, a)

	old := s.messages[victim]
	r := s.rows[victim]
	r.Broker = "broker-b"
	r.Reason = "another"
	r.Moved = why

	s.messages[victim] = s.messageOf(r, 1000)
	s.messages = append(s.messages, old)
}

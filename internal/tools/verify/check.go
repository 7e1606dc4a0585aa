package verify

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"strings"
)

// checker compares answers, rows and visible messages. First it gets all rows
// and messages, and then it judges. It is not safe for concurrent use.
type checker struct {
	plan    *plan
	journal *journal
	found   *findings
	excuses Excuses
	// details describes content that differs, by transaction number, for up
	// to maxDetails transactions.
	details map[uint32]string
	// differingRows has the content of the first rows that differ from an answer.
	differingRows map[uint32]*content
	// resultHashes and bodyHashes are for kinds whose message has the result as
	// its body. They hash the result in the row, and the body in the message.
	resultHashes, bodyHashes map[uint32]uint64

	queuesUnread bool // not all queues could be read, so a missing message may still be visible
	rowsUnread   bool // not all rows could be read, so a missing row may exist
	unproved     struct{ lost, ghosts, answers uint64 }
	leftBehind   uint64         // extra copies on retired brokers, which the service has announced as possible
	sentAgain    uint64         // extra copies that Excuses.SentAgain and Excuses.Strayed allow
	repairedLate uint64         // messages out of order that Excuses.Repaired allows
	strays       map[uint32]int // copies in other queues that Excuses.Strayed has allowed so far
	kinds        []kindCount
}

// kindCount has the counts of one kind.
type kindCount struct {
	posted, committed, rejected, visible uint64
	ordered                              bool
	violations                           uint64
	table                                string // the business table that was read; empty: none
	inversions, splitKeys, noSeq         uint64
}

func newChecker(p *plan, j *journal) *checker {
	c := &checker{
		plan:          p,
		journal:       j,
		found:         newFindings(),
		details:       make(map[uint32]string),
		differingRows: make(map[uint32]*content),
		resultHashes:  make(map[uint32]uint64),
		bodyHashes:    make(map[uint32]uint64),
		strays:        make(map[uint32]int),
		kinds:         make([]kindCount, len(p.kinds)),
	}

	for i := range p.kinds {
		c.kinds[i].ordered = p.kinds[i].Ordered
	}

	return c
}

// anyRow has all flags that describe a row.
const anyRow = rowSeen | rowCommitted | rowRejected | rowAbandoned | rowPending | rowUnknown | rowMoved | rowMayBeTwice

// addRow records a row. It may get a row several times, because rows change.
func (c *checker) addRow(r *Row) {
	n, ok := c.plan.number(r.ID)
	if !ok {
		if r.Kind != Published { // a kind may derive the ids of its further messages from this run's ids
			c.found.add(Unsent, 1, maxCount, r.ID, "a row has this run's prefix, but an id that verify never generates")
		}
		return
	}

	f := c.journal.facts.at(n)
	f.flags = f.flags&^anyRow | rowSeen

	switch {
	case r.Abandoned:
		f.flags |= rowAbandoned
	case r.State == "unknown":
		f.flags |= rowUnknown
	case r.State == "rolled_back":
		f.flags |= rowRejected
		if f.flags.has(answeredRejected) && f.contentHash != r.RejectHash && r.RejectHash != 0 {
			c.markDiffering(n, f, r.Rejection, "the rejection")
		}
	case r.State == "committed":
		c.addCommittedRow(n, f, r)
	}

	if r.Delivery == "pending" {
		f.flags |= rowPending
	}
}

func (c *checker) addCommittedRow(n uint32, f *fact, r *Row) {
	f.flags |= rowCommitted
	if r.Line != nil {
		f.Line = *r.Line
		f.flags |= hasSeq
	}

	if r.Moved != "" {
		f.flags |= rowMoved
		if strings.Contains(r.Moved, "may have made the message visible") {
			f.flags |= rowMayBeTwice
		}
	} else {
		c.compareAnswers(n, f, r)
	}

	// judgeMessages compares the messages with these.
	f.Queue = c.journal.queueIndex(r.queue())
	f.messageID = hashOfID(packMessageID(r.MessageID))

	t := c.plan.transaction(n)
	k := &c.plan.kinds[t.kind]
	if k.BodyResult {
		c.resultHashes[n] = jsonHash(r.Result)
	}

	c.expect(n, f, "the row's kind", r.Kind, k.Name)
	c.expect(n, f, "the row's shard_key", r.ShardKey, c.plan.shardKey(t.key))
	c.expect(n, f, "the row's topic", r.Topic, k.Topic)
	c.expect(n, f, "the row's tag", r.Tag, c.plan.tag(t))
	if !r.Partial {
		c.expect(n, f, "the row's keys", strings.Join(r.Keys, " "), c.plan.key(t))
		c.expect(n, f, "the row's property", r.Properties[propertyName], c.plan.property(t))
	}
}

// compareAnswers compares the row with the answers.
func (c *checker) compareAnswers(n uint32, f *fact, r *Row) {
	if !f.flags.has(answeredCommitted) || f.flags.has(rowDiffers) {
		return
	}

	switch {
	case c.journal.queueNames[f.Queue] != r.queue():
		answered := c.journal.queueNames[f.Queue]
		c.markDiffering(n, f, r.content(), "the queue: "+answered+" in an answer, "+r.queue()+" in the row")
	case f.messageID != hashOfID(packMessageID(r.MessageID)):
		c.markDiffering(n, f, r.content(), "the message id, "+r.MessageID+" in the row")
	case !f.flags.has(answeredRejected) && f.contentHash != r.content().hash():
		c.markDiffering(n, f, r.content(), "the details of the transaction")
	}
}

func (c *checker) markDiffering(n uint32, f *fact, row *content, what string) {
	f.flags |= rowDiffers
	if row != nil && len(c.differingRows) < maxDetails {
		c.differingRows[n] = row
	}
	c.addDetail(n, "answer and row differ in "+what)
}

// expect flags transaction n as having wrong content if got differs from want.
func (c *checker) expect(n uint32, f *fact, what, got, want string) {
	if got != want {
		f.flags |= wrongContent
		c.addDetail(n, fmt.Sprintf("%s is %.80q, but %.80q was sent", what, got, want))
	}
}

// maxDetails is the largest number of transactions with stored details.
const maxDetails = 10_000

// addDetail stores a detail for the report.
func (c *checker) addDetail(n uint32, detail string) {
	if before, ok := c.details[n]; ok && len(before) < 500 {
		c.details[n] = before + "; " + detail
	} else if len(c.details) < maxDetails {
		c.details[n] = detail
	}
}

// addMessage records a visible message. The caller must pass each copy once, and
// the messages of a queue in their order.
func (c *checker) addMessage(m *Message) {
	n, ok := c.plan.number(m.transactionID())
	if !ok {
		if id := m.transactionID(); strings.HasPrefix(id, c.plan.prefix) && m.Kind != Published {
			c.found.add(Unsent, 1, maxCount, id,
				"a message has this run's prefix, but an id that verify never generates")
		}
		return
	}

	f := c.journal.facts.at(n)
	t := c.plan.transaction(n)
	queue := c.journal.queueIndex(m.Queue)
	id := hashOfID(packMessageID(m.MessageID))

	// The service has announced that a retired broker may have this copy.
	if f.flags.has(rowMoved|rowMayBeTwice) && queue != f.Queue {
		c.leftBehind++
		return
	}

	if queue != f.Queue && id == f.messageID && c.strays[n] < c.excuses.strayed(c.plan.id(n)) {
		c.strays[n]++
		c.sentAgain++
		return
	}

	if !f.addCopy(queue, m) {
		c.addDetail(n, "a further copy is in "+m.Queue+" with the message id "+m.MessageID)
	}

	k := &c.plan.kinds[t.kind]
	if m.Topic != k.Topic {
		f.flags |= wrongTopic
		c.addDetail(n, "it is in the topic "+m.Topic+", not in "+k.Topic)
	}

	c.compareContent(n, f, t, m)
}

func (c *checker) compareContent(n uint32, f *fact, t transaction, m *Message) {
	k := &c.plan.kinds[t.kind]
	id := c.plan.id(n)
	if k.BodyResult {
		c.bodyHashes[n] = jsonHash(m.Body)
	} else if want := c.plan.appendPayload(nil, t); !m.Unreadable && !bytes.Equal(m.Body, want) {
		f.flags |= wrongContent
		c.addDetail(n, fmt.Sprintf("the body of %d bytes is not the payload of %d bytes, from byte %d on",
			len(m.Body), len(want), firstDifference(m.Body, want)))
	}

	keys := c.plan.key(t)
	if !k.OnlyOwnKeys {
		keys = strings.TrimSpace(id + " " + keys)
	}

	c.expect(n, f, propTxID, m.ID, id)
	c.expect(n, f, propTxKind, m.Kind, k.Name)
	c.expect(n, f, "KEYS", m.Keys, keys)
	c.expect(n, f, "the tag", m.Tag, c.plan.tag(t))
	c.expect(n, f, "SHARDING_KEY", m.ShardKey, c.plan.shardKey(t.key))
	c.expect(n, f, "the property", m.Property, c.plan.property(t))
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// jsonHash returns the same hash for all JSON texts with the same meaning.
func jsonHash(text []byte) uint64 {
	value := jsontext.Value(bytes.Clone(text))
	_ = value.Canonicalize() // text that is no JSON stays unchanged
	return hashOf(string(value))
}

// addChange records the id of a row in a business table.
func (c *checker) addChange(id string) {
	if n, ok := c.plan.number(id); ok {
		c.journal.facts.at(n).flags |= changed
	}
}

// halfDone returns the transactions that have a committed row and no business
// change, or the other way round.
func (c *checker) halfDone() (list []uint32) {
	c.journal.facts.each(func(n uint32, f *fact) {
		if c.isHalfDone(n, f) {
			list = append(list, n)
		}
	})
	return list
}

func (c *checker) isHalfDone(n uint32, f *fact) bool {
	return c.kinds[c.plan.transaction(n).kind].table != "" && f.flags.has(rowCommitted) != f.flags.has(changed)
}

// suspects returns the transactions that are pending, committed without a
// message, or visible without a committed row. The caller reads these again,
// because the row or message may have appeared since.
func (c *checker) suspects() (list []uint32) {
	c.journal.facts.each(func(n uint32, f *fact) {
		unmatched := f.flags.has(rowCommitted) != (f.copies > 0)
		if unmatched || f.flags.has(rowPending) {
			list = append(list, n)
		}
	})
	return list
}

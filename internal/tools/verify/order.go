package verify

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
)

// position says where a visible message is in its queue.
type position struct {
	topic  int32 // index of the first kind with the same topic
	key    uint32
	n      uint32
	kind   uint8
	queue  uint16
	offset int64
}

// judgeOrder compares, for each topic and shard key, the order of visible
// messages with the order of their commits.
//
// For ordered kinds, the sequence numbers give the order of commits. Answers show a part
// of that order for all kinds: if a request was sent after another transaction
// had been answered "committed", it committed later. Only ordered kinds promise
// an order. For other kinds, inversions are counted, but are no violation.
func (c *checker) judgeOrder() {
	sameKey := func(a, b position) bool { return a.topic == b.topic && a.key == b.key }
	for key := range groupAdjacent(c.positions(), sameKey) {
		c.judgeKey(key)
	}
}

// groupAdjacent splits the list into the longest parts whose positions are alike.
func groupAdjacent(list []position, alike func(a, b position) bool) iter.Seq[[]position] {
	return func(yield func([]position) bool) {
		first := 0
		for i := 1; i <= len(list); i++ {
			if i == len(list) || !alike(list[first], list[i]) {
				if !yield(list[first:i]) {
					return
				}
				first = i
			}
		}
	}
}

// positions returns all visible and committed transactions, sorted by topic, key
// and position.
func (c *checker) positions() []position {
	topics := make([]int32, len(c.plan.kinds))
	for i := range c.plan.kinds {
		topics[i] = int32(slices.IndexFunc(c.plan.kinds, func(k Kind) bool { return k.Topic == c.plan.kinds[i].Topic }))
	}

	var list []position
	c.journal.facts.each(func(n uint32, f *fact) {
		if f.flags.has(rowCommitted) && f.copies > 0 && !c.excuses.cutOff(c.plan.id(n)) {
			t := c.plan.transaction(n)
			list = append(list, position{topics[t.kind], t.key, n, t.kind, f.seenQueue, f.offset})
		}
	})

	slices.SortFunc(list, func(a, b position) int {
		return cmp.Or(
			cmp.Compare(a.topic, b.topic),
			cmp.Compare(a.key, b.key),
			cmp.Compare(a.queue, b.queue),
			cmp.Compare(a.offset, b.offset),
		)
	})

	return list
}

// judgeKey judges the messages of one key, sorted by queue and offset. It
// judges ordered kinds separately from the others, because they do not wait for
// each other.
func (c *checker) judgeKey(positions []position) {
	for _, ordered := range []bool{true, false} {
		var group []position
		for _, p := range positions {
			if c.kinds[p.kind].ordered == ordered {
				group = append(group, p)
			}
		}
		if len(group) == 0 {
			continue
		}

		last := group[len(group)-1]
		inSeveralQueues := last.queue != group[0].queue
		if inSeveralQueues && (!ordered || !c.movedInOrder(group)) {
			c.kinds[last.kind].splitKeys++
		}

		for queue := range groupAdjacent(group, func(a, b position) bool { return a.queue == b.queue }) {
			c.judgeQueue(queue, ordered)
		}
	}
}

// movedInOrder reports whether a key moved between queues and kept its
// order. That is so if no message was stored before one that is earlier in the
// sequence. Consumers that read the old queue to its end then see the right order.
func (c *checker) movedInOrder(positions []position) bool {
	lastFirst := slices.SortedFunc(slices.Values(positions), func(a, b position) int {
		return cmp.Compare(c.journal.facts.at(b.n).Line, c.journal.facts.at(a.n).Line)
	})

	var next *fact // the next message of the key that was not repaired
	for _, p := range lastFirst {
		f := c.journal.facts.at(p.n)
		late := next != nil && f.storedAt > next.storedAt

		if c.excuses.repaired(c.plan.id(p.n)) {
			if late {
				c.repairedLate++
			}
			continue
		}

		if late || !f.flags.has(hasSeq) || f.storedAt == 0 {
			return false
		}
		next = f
	}

	return true
}

// judgeQueue judges the messages of one key in one queue. If all of them have a sequence
// number, it compares the messages with the numbers, and the numbers with the answers.
// Otherwise it compares the messages with the answers.
func (c *checker) judgeQueue(positions []position, ordered bool) {
	inverted := make(map[uint32]string)
	if ordered && c.findInversionsBySeq(positions, inverted) {
		positions = slices.SortedStableFunc(slices.Values(positions), func(a, b position) int {
			return cmp.Compare(c.journal.facts.at(a.n).Line, c.journal.facts.at(b.n).Line)
		})
	}
	c.findInversionsByAnswers(positions, inverted)

	for _, p := range positions {
		detail, ok := inverted[p.n]
		if !ok {
			continue
		}

		c.kinds[p.kind].inversions++
		if ordered {
			c.addFinding(Inversion, p.n, detail)
		}
	}
}

// findInversionsBySeq finds messages whose sequence number is not after that
// of an earlier message in the queue. It returns false if a message has no
// sequence number.
func (c *checker) findInversionsBySeq(positions []position, inverted map[uint32]string) (all bool) {
	highest := int64(math.MinInt64)
	holder := uint32(0)
	all = true

	for _, p := range positions {
		f := c.journal.facts.at(p.n)
		if !f.flags.has(hasSeq) {
			c.kinds[p.kind].noSeq++
			all = false
			continue
		}

		if f.Line <= highest {
			inverted[p.n] = fmt.Sprintf("sequence number %d of key %s is visible after number %d (%s): %s",
				f.Line, c.plan.shardKey(p.key), highest, c.plan.id(holder), c.describe(f))
		} else {
			highest = f.Line
			holder = p.n
		}
	}

	return all
}

// findInversionsByAnswers finds messages that come before that of another
// transaction, although their request was sent after that transaction was
// answered "committed".
func (c *checker) findInversionsByAnswers(positions []position, inverted map[uint32]string) {
	earliest := uint32(math.MaxUint32)
	holder := uint32(0)

	for _, position := range slices.Backward(positions) {
		n := position.n
		f := c.journal.facts.at(n)

		_, isReported := inverted[n]
		overtookEarlierCommit := f.sent != 0 && earliest < f.sent
		if overtookEarlierCommit && !isReported {
			inverted[n] = fmt.Sprintf("it comes before %s, which was answered \"committed\" before this one was sent: %s",
				c.plan.id(holder), c.describe(f))
		}

		if f.committed != 0 && f.committed < earliest {
			earliest = f.committed
			holder = n
		}
	}
}

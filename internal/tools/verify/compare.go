package verify

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// record has what the database says about one message, and what the topics hold
// of it. Q identifies a queue: a [Run] has millions of records and uses an
// index, and an [Entry] uses the name.
type record[Q comparable] struct {
	Line      int64  // the sequence number, which orders the commits of its key
	messageID uint64 // hash of the message id in the row; 0: not known
	seenID    uint64 // hash of the first copy's message id
	offset    int64  // of the first copy in its queue
	storedAt  int64  // when the broker stored the first copy, in Unix milliseconds; 0: not known
	Queue     Q      // that the row names; zero: not known
	seenQueue Q      // queue of the first copy
	copies    uint16
	scattered bool // a further copy has another queue or message id than the first
}

func hashOfID(id [16]byte) uint64 { return hashOf(string(id[:])) }

// addCopy records a visible copy. It returns false if the copy has another queue or
// message id than the first.
func (r *record[Q]) addCopy(queue Q, m *Message) bool {
	id := hashOfID(packMessageID(m.MessageID))
	if r.copies == 0 {
		r.seenQueue = queue
		r.seenID = id
		r.offset = m.Offset
		r.storedAt = m.StoredAt
	}

	if r.copies < math.MaxUint16 {
		r.copies++
	}

	same := r.seenQueue == queue && r.seenID == id
	r.scattered = r.scattered || !same
	return same
}

// violations returns the classes of everything that is wrong with the message,
// except its order.
func (r *record[Q]) violations(committed bool) (classes []string) {
	switch {
	case r.copies == 0 && committed:
		return []string{Lost}
	case r.copies == 0:
		return nil
	case !committed:
		classes = append(classes, Ghost)
	}

	if r.copies > 1 {
		classes = append(classes, Doubled)
	}

	var unknown Q
	if r.scattered || r.Queue != unknown && r.seenQueue != r.Queue {
		classes = append(classes, WrongQueue)
	}
	if r.messageID != 0 && r.seenID != r.messageID {
		classes = append(classes, WrongContent)
	}

	return classes
}

// before reports whether consumers see this message before the other one.
// Between two queues, the brokers' clocks decide.
func (r *record[Q]) before(other *record[Q]) bool {
	if r.seenQueue == other.seenQueue {
		return r.offset < other.offset
	}
	return r.storedAt < other.storedAt
}

// Entry is one message for [Compare]. The caller sets the fields, including
// Queue ("broker:id") and Line, and calls See for each visible copy.
type Entry struct {
	record[string]
	ID, Topic, Key string
	Committed      bool
	Ordered        bool // it has to follow the ordered messages of its topic and key that have a lower Line
}

// See records a visible copy. The copies in one queue have to come in their order.
func (e *Entry) See(m *Message) { e.addCopy(m.Queue, m) }

// String describes the commit and the copies.
func (e *Entry) String() string {
	return fmt.Sprintf("%s (committed: %t, key %q, line %d, queue %q; %d copies, the first in %q at offset %d)",
		e.ID, e.Committed, e.Key, e.Line, e.Queue, e.copies, e.seenQueue, e.offset)
}

func (e *Entry) entry() *Entry { return e }

// Compare compares commits with visible messages, and calls found for each
// violation. E is *Entry, or embeds it. The classes are Lost, Ghost, Doubled,
// WrongQueue, WrongContent (another message id) and Inversion. If the violation
// is between two neighbours of an ordered key, next is the one that was
// committed later; otherwise it is nil. Unless keysMove is true, an ordered key
// has to stay in one queue. Compare sorts the list.
func Compare[E interface{ entry() *Entry }](list []E, keysMove bool, found func(class string, e E, next *Entry)) {
	slices.SortFunc(list, func(x, y E) int {
		a := x.entry()
		b := y.entry()
		return cmp.Or(
			cmp.Compare(a.Topic, b.Topic),
			cmp.Compare(a.Key, b.Key),
			cmp.Compare(a.Line, b.Line),
			cmp.Compare(a.offset, b.offset),
		)
	})

	var last *Entry // the latest ordered message, which is list[lastAt]
	var lastAt int
	for i := range list {
		e := list[i].entry()
		for _, class := range e.violations(e.Committed) {
			found(class, list[i], nil)
		}

		if !e.Ordered || !e.Committed || e.copies == 0 {
			continue
		}

		switch {
		case last == nil || last.Topic != e.Topic || last.Key != e.Key:
		case last.seenQueue != e.seenQueue && !keysMove:
			found(WrongQueue, list[lastAt], e)
		case e.before(&last.record):
			found(Inversion, list[lastAt], e)
		}

		last = e
		lastAt = i
	}
}

package repair

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"math"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// topicQueue names a queue of a topic.
type topicQueue struct {
	topic string
	txn.Queue
}

func queueOf(row *txn.Sent) topicQueue { return topicQueue{row.Topic, row.Queue} }

func (q topicQueue) compare(other topicQueue) int {
	return cmp.Or(cmp.Compare(q.topic, other.topic), q.Compare(other.Queue))
}

// queueScan has the messages that a comparison has read from one queue. It reads
// each offset once.
type queueScan struct {
	topicQueue
	broker *broker

	since, until   time.Time // all messages of this span are read; zero: none
	from, to       int64     // the offsets that are read
	seen           map[uint64]sighting
	late           []txn.Queued // second copies that were read after their rows were compared
	unmatched      []txn.Queued // own messages that may have no row; see orphans.go
	newestSurvivor time.Time    // when the newest message before survivorsBefore was stored
	began          *time.Time   // the result of beganAt
	absent         bool         // the broker does not have the topic
	unreadable     error
}

// sighting counts the copies of a message. A map of these needs about 25 bytes
// for each message.
type sighting struct {
	copies   uint8
	compared bool
}

var seed = maphash.MakeSeed()

func keyOf(uniqKey string) uint64 { return maphash.String(seed, uniqKey) }

// cover reads the messages of a span that are not read yet, and the last one
// before the span.
func (q *queueScan) cover(ctx context.Context, c *comparison, since, until time.Time) error {
	if q.absent || q.unreadable != nil || q.broker.gone {
		return nil //nolint:nilerr // the rows of the queue are reported as unchecked
	}

	err := q.read(ctx, c, since, until)
	switch txn.ReasonOf(err) {
	case txn.ReasonNoQueue:
		q.absent = true
	case txn.ReasonWithheld:
		q.unreadable = err
	default:
		return err
	}

	return nil
}

func (q *queueScan) read(ctx context.Context, c *comparison, since, until time.Time) error {
	logs := c.reconciler.ports.Logs
	first := q.since.IsZero()
	visit := func(m txn.Queued) { q.add(c, m) }

	if first || since.Before(q.since) {
		from, err := logs.Offset(ctx, q.topic, q.Queue, since.Add(q.broker.ahead))
		if err != nil {
			return err
		}

		from = max(from-1, 0)
		if first {
			q.from = from
			q.to = from
			q.seen = make(map[uint64]sighting)
		}

		if err := logs.Read(ctx, q.topic, q.Queue, from, q.from, visit); err != nil {
			return err
		}
		q.since = since
		q.from = min(from, q.from)
	}

	if !until.After(q.until) {
		return nil
	}

	var to int64
	var err error
	if until.Before(c.now()) {
		to, err = logs.Offset(ctx, q.topic, q.Queue, until.Add(q.broker.ahead))
	}
	if err == nil && to <= q.from+1 { // a damaged queue answers a search by time with 0
		to, err = logs.Offset(ctx, q.topic, q.Queue, time.Time{})
	}
	if err == nil {
		err = logs.Read(ctx, q.topic, q.Queue, q.to, to, visit)
	}

	q.until = earlier(until, q.broker.queued)
	q.to = max(to, q.to) // later messages may not be in the queue yet

	return err
}

// maxExtraReads limits the messages that widen reads in each direction, so that a
// repair takes no longer in a busy queue.
const maxExtraReads = 20_000

// widen reads the messages before and after the part that is read. A clock that
// was set may have hidden a message among them.
func (q *queueScan) widen(ctx context.Context, c *comparison) error {
	logs := c.reconciler.ports.Logs
	visit := func(m txn.Queued) { q.add(c, m) }

	from, err := logs.Offset(ctx, q.topic, q.Queue, q.since.Add(q.broker.ahead-txn.ClockSkew))
	if err != nil {
		return err
	}
	end, err := logs.Offset(ctx, q.topic, q.Queue, time.Time{})
	if err != nil {
		return err
	}

	from = min(max(from, q.from-maxExtraReads), q.from)
	to := max(min(end, q.to+maxExtraReads), q.to)
	err = errors.Join(logs.Read(ctx, q.topic, q.Queue, from, q.from, visit),
		logs.Read(ctx, q.topic, q.Queue, q.to, to, visit))

	q.from = from
	q.to = to

	return err
}

// forget frees the memory of the messages that were read.
func (q *queueScan) forget() {
	q.since = time.Time{}
	q.until = time.Time{}
	q.seen = nil
}

func (q *queueScan) add(c *comparison, m txn.Queued) {
	if m.TxID == "" { // another program has sent it, or it is torn
		return
	}

	if at := m.At.Add(-q.broker.ahead); at.Before(c.survivorsBefore) && at.After(q.newestSurvivor) {
		q.newestSurvivor = at
	}

	key := keyOf(m.UniqKey)
	s := q.seen[key]
	if c.onRead != nil && !s.compared {
		c.onRead(q, m)
	}
	if s.compared && s.copies == 1 {
		q.late = append(q.late, m)
	}

	if s.copies < math.MaxUint8 {
		s.copies++
	}
	q.seen[key] = s
}

// copies returns how often the part that was read has the row's message.
func (q *queueScan) copies(row *txn.Sent) int {
	key := keyOf(row.UniqKey)
	s, ok := q.seen[key]
	if ok {
		q.seen[key] = sighting{s.copies, true}
	}

	return int(s.copies)
}

// storedAt returns the time of a message by the database's clock.
func (q *queueScan) storedAt(m txn.Queued) time.Time { return m.At.Add(-q.broker.ahead).UTC() }

// beganAt returns when the message at offset 0 was stored, by the broker's
// clock. The time is zero if that message has expired, and in the future if the
// queue is empty.
func (q *queueScan) beganAt(ctx context.Context, c *comparison) (time.Time, error) {
	if q.began != nil {
		return *q.began, nil
	}

	end, err := c.reconciler.ports.Logs.Offset(ctx, q.topic, q.Queue, time.Time{})
	if err != nil {
		return time.Time{}, err
	}

	var began time.Time
	if end == 0 {
		began = c.now().Add(q.broker.ahead + txn.ClockSkew)
	}
	visit := func(m txn.Queued) { began = m.At }
	if err := c.reconciler.ports.Logs.Read(ctx, q.topic, q.Queue, 0, min(end, 1), visit); err != nil {
		return time.Time{}, err
	}
	q.began = &began

	return began, nil
}

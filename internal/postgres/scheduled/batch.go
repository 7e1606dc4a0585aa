package scheduled

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// The limits of one transaction, beside txn.PublishedBytes.
const (
	maxMessages = 2000
	maxKeys     = 256 // each takes an entry in the server's lock table
	maxTopics   = 16
)

type dueMessage struct {
	Topic     string
	ID        string
	DeliverAt time.Time
	Seq       int64
	Size      int
	Ordered   bool
	KeyLock   int64
}

// dueBatch has the next due messages of a topic that fit into one transaction.
type dueBatch struct {
	topic   string
	ids     []string
	numbers []int64 // the column seq of each message
	locks   []int64 // the key lock of each message; 0 in a topic without order
	keys    map[int64]bool
	ordered bool

	end    position // of the last message that was looked at
	seen   int      // messages up to end, including those of busy keys
	isFull bool

	// The result of the release. busy is nil if the batch has to be read again.
	busy     []int64 // the keys that were not free
	released int
}

// newBatch takes the first of a topic's due messages. The batches of one
// transaction share the limits; sharers is their number.
func newBatch(due []dueMessage, busyKeys map[int64]bool, sharers int) *dueBatch {
	b := &dueBatch{topic: due[0].Topic, keys: make(map[int64]bool), ordered: due[0].Ordered}
	size := 0
	for _, m := range due {
		var lock int64
		if b.ordered {
			lock = m.KeyLock
		}

		hasTooManyKeys := len(b.keys) == maxKeys/sharers && !b.keys[lock]
		// Only a batch with its own transaction may end beyond its bytes.
		isTooLarge := size >= txn.PublishedBytes || sharers > 1 && size+m.Size > txn.PublishedBytes/sharers
		if hasTooManyKeys || isTooLarge {
			b.isFull = true
			break
		}

		b.end = position{deliverAt: m.DeliverAt, seq: m.Seq}
		b.seen++
		if busyKeys[lock] {
			continue
		}

		b.ids = append(b.ids, m.ID)
		b.numbers = append(b.numbers, m.Seq)
		b.locks = append(b.locks, lock)
		size += m.Size
		if b.ordered {
			b.keys[lock] = true
		}
	}

	return b
}

// queueSettings prepares a transaction that releases messages.
func queueSettings(queries *pgx.Batch) {
	queries.Queue(postgres.FixedPlans)

	// The COMMIT need not wait for the disk. The sender's own COMMIT does that
	// before a message is sent, and a crash only makes the messages due again.
	queries.Queue(`SELECT set_config('synchronous_commit', 'off', true)`)
}

// args returns the arguments of the macro release.
func (b *dueBatch) args() stmt.Args {
	return stmt.Args{"topic": b.topic, "ordered": b.ordered, "ids": b.ids, "locks": b.locks, "numbers": b.numbers}
}

// only returns a batch with the messages of one key.
func (b *dueBatch) only(keyLock int64) *dueBatch {
	part := &dueBatch{topic: b.topic, ordered: b.ordered}
	for i, lock := range b.locks {
		if lock == keyLock {
			part.ids = append(part.ids, b.ids[i])
			part.numbers = append(part.numbers, b.numbers[i])
			part.locks = append(part.locks, lock)
		}
	}

	return part
}

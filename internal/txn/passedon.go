package txn

import (
	"strconv"
	"sync"
	"time"
)

// PassedOnAdvice names a trap for the log. A committed half message keeps
// TRAN_MSG and the producer group. Whoever sends that message again stores a
// new half message, and the broker asks the original's group about it.
const PassedOnAdvice = "a received message that is sent on with its property TRAN_MSG becomes a half message; " +
	"build a new message, or remove TRAN_MSG and UNIQ_KEY before sending"

const (
	// A UNIQ_KEY has the milliseconds since the month began in these digits.
	idTimeStart, idTimeEnd = 20, 28
	// A month begins at a multiple of zoneStep in every time zone.
	zoneStep = 15 * time.Minute
	// maxSendDelay exceeds the usual time from making an id to sending its half
	// message.
	maxSendDelay = 5 * time.Second
)

// MayBePassedOn guesses whether a check-back is about a message that somebody
// has sent again: a consumer had it, or it was sent long after its id was made.
// The guess is good enough for a warning, but not for a commit.
func (h *Half) MayBePassedOn() bool {
	if h.Consumed || len(h.UniqKey) < idTimeEnd {
		return h.Consumed
	}

	madeAt, err := strconv.ParseInt(h.UniqKey[idTimeStart:idTimeEnd], 16, 64)
	if err != nil {
		return false
	}

	delay := time.Duration((h.StoredAt.UnixMilli()-madeAt)%zoneStep.Milliseconds()) * time.Millisecond
	return delay > maxSendDelay && delay < zoneStep-maxSendDelay
}

// PassedOnClaims keeps a process from committing a passed-on message twice.
// Check-backs can overlap, and the broker's index shows a commit only after a
// delay. The zero value is ready, and it is safe for concurrent use.
type PassedOnClaims struct{ held sync.Map }

// passedOnKey identifies a half message. Its offsets cannot, because the broker
// stores it again for each check-back.
type passedOnKey struct {
	uniqKey  string
	topic    string
	queue    Queue
	storedAt int64
}

// Commit calls commit, unless another call for the same half message is running
// or has succeeded within the lease. It reports whether it has called commit.
func (c *PassedOnClaims) Commit(m Message, h Half, lease time.Duration, commit func() error) (called bool, err error) {
	key := passedOnKey{uniqKey: h.UniqKey, topic: m.Topic, queue: m.Queue, storedAt: h.StoredAt.UnixMilli()}
	if _, isHeld := c.held.LoadOrStore(key, nil); isHeld {
		return false, nil
	}

	if err := commit(); err != nil {
		c.held.Delete(key) // the broker asks only a few times, and a copy is better than a loss
		return true, err
	}

	time.AfterFunc(lease, func() { c.held.Delete(key) })
	return true, nil
}

package delivery

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	minRowsPerKey  = 2      // in a claim; with one, the claim could not tell that a key has no more rows
	maxKeysPerScan = 500    // keys that one call of KeyHeads reads
	maxKnownKeys   = 20_000 // keys of a topic that are kept in memory
)

// keyQueue remembers which ordered keys of one topic may have pending rows.
//
// The queue is first in, first out. The scan of the database, which
// finds the keys of other processes, queues among them. So busy keys
// cannot starve old ones. All this is only a hint: the claims keep the order.
//
// The zero value is ready, and it is safe for concurrent use.
type keyQueue struct {
	mu    sync.Mutex
	queue []string // shard keys, in the order in which they are served
	// queued has the same keys, each with the time when this process last gave the key
	// a row that could be sent at once, or with zero.
	queued map[string]time.Time

	// backlogs has the keys whose new messages would have to wait, with the time
	// when that was last seen.
	backlogs map[string]time.Time

	needsScan   bool
	aheadOfScan int    // keys in the queue that are served before the scan
	after       string // the shard key behind which the scan continues
	scanBegan   time.Time
}

// addBacklog adds a key that has just got a pending row. writtenAt is zero if the
// row's broker is not open.
func (q *keyQueue) addBacklog(key string, writtenAt time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.queue) < maxKnownKeys {
		q.enqueueWritten(key, writtenAt)
	} else {
		q.needsScan = true
	}

	// New rows do not prolong a backlog, or that of a busy key would never end.
	if _, known := q.backlogs[key]; !known {
		q.recordBacklog(key)
	}
}

// retry queues the keys of keyClaim.blocked again.
func (q *keyQueue) retry(blocked map[string]time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, key := range slices.Sorted(maps.Keys(blocked)) {
		q.enqueueWritten(key, blocked[key])
	}
}

func (q *keyQueue) enqueueWritten(key string, writtenAt time.Time) {
	q.enqueue(key)
	if writtenAt.After(q.queued[key]) {
		q.queued[key] = writtenAt
	}
}

func (q *keyQueue) enqueue(key string) {
	if q.isQueued(key) {
		return
	}

	if q.queued == nil {
		q.queued = make(map[string]time.Time)
	}
	q.queued[key] = time.Time{}
	q.queue = append(q.queue, key)
}

func (q *keyQueue) isQueued(key string) bool {
	_, ok := q.queued[key]
	return ok
}

func (q *keyQueue) recordBacklog(key string) {
	if q.backlogs == nil {
		q.backlogs = make(map[string]time.Time)
	}

	if _, known := q.backlogs[key]; known || len(q.backlogs) < maxKnownKeys {
		q.backlogs[key] = time.Now()
	}
}

// take removes the first keys of the queue, and returns their claim of up to limit rows.
func (q *keyQueue) take(limit int) keyClaim {
	q.mu.Lock()
	defer q.mu.Unlock()

	n := min(max(limit/minRowsPerKey, 1), len(q.queue))
	asked := keyClaim{
		keys:      slices.Clone(q.queue[:n]),
		perKey:    limit / max(n, 1),
		crowded:   len(q.queue) > n,
		writtenAt: make(map[string]time.Time, n),
	}

	q.queue = q.queue[n:]
	q.aheadOfScan = max(q.aheadOfScan-n, 0)
	for _, key := range asked.keys {
		asked.writtenAt[key] = q.queued[key]
		delete(q.queued, key)
	}

	return asked
}

// keyClaim describes one claim of keys.
type keyClaim struct {
	keys    []string
	perKey  int  // the most rows of one key
	crowded bool // other keys had to wait

	writtenAt map[string]time.Time // see keyQueue.queued
}

// blocked returns the keys that have a new row of this process, and none in the claim.
func (c keyClaim) blocked(claims []txn.Claim) map[string]time.Time {
	blocked := maps.Clone(c.writtenAt)
	for i := range claims {
		delete(blocked, claims[i].Message.ShardKey)
	}
	maps.DeleteFunc(blocked, func(_ string, at time.Time) bool { return time.Since(at) > txn.HeadStart })

	return blocked
}

// requeue puts each taken key back into the queue if it may have more rows
// to claim. A key that is stuck is left to a later scan. It reports whether the
// claim has reached none of its limits.
func (q *keyQueue) requeue(asked keyClaim, claims []txn.Claim, visible map[string]bool) (caughtUp bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	// Large bodies have left no room for the last keys, so these come first now.
	outOfRoom := worker.BodyBytes(claims) >= txn.ClaimBytes
	if outOfRoom {
		served := slices.Index(asked.keys, claims[len(claims)-1].Message.ShardKey) + 1
		for _, key := range asked.keys[served:] {
			q.enqueue(key)
		}
	}

	caughtUp = !outOfRoom && !asked.crowded
	for _, rows := range courier.SplitByKey(claims) {
		last := &rows[len(rows)-1].Message
		drained := !outOfRoom && len(rows) < asked.perKey
		caughtUp = caughtUp && drained
		if !visible[last.TxID] {
			continue
		}

		if drained && !q.isQueued(last.ShardKey) {
			delete(q.backlogs, last.ShardKey)
		}
		if !drained {
			q.enqueue(last.ShardKey)
		}
	}

	return caughtUp
}

func (q *keyQueue) hasWork() bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	return q.needsScan || len(q.queue) > 0
}

func (q *keyQueue) hasBacklog(key string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	_, known := q.backlogs[key]
	return known
}

// dropBacklogs forgets the backlogs that were last seen before a time.
func (q *keyQueue) dropBacklogs(before time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.dropBacklogsLocked(before)
}

func (q *keyQueue) dropBacklogsLocked(before time.Time) {
	maps.DeleteFunc(q.backlogs, func(_ string, seen time.Time) bool { return seen.Before(before) })
}

func (q *keyQueue) requestScan() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.needsScan = true
}

// nextScan reports whether the scan is next, and where it continues.
func (q *keyQueue) nextScan() (after string, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.after == "" {
		q.scanBegan = time.Now()
	}

	return q.after, q.needsScan && q.aheadOfScan == 0
}

// addScanned adds the keys that the scan has found next.
func (q *keyQueue) addScanned(heads []txn.KeyHead) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, head := range heads {
		if head.Due {
			q.enqueue(head.ShardKey)
		}
		if head.Late {
			q.recordBacklog(head.ShardKey)
		}
	}
	q.aheadOfScan = len(q.queue)

	if len(heads) == maxKeysPerScan {
		q.after = heads[len(heads)-1].ShardKey
		return
	}

	// The scan is complete. A newer backlog was too young for it to confirm.
	q.needsScan = false
	q.after = ""
	q.dropBacklogsLocked(q.scanBegan.Add(-txn.BacklogAge))
}

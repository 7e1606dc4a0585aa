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
	minRowsPerLine  = 2      // in a claim; with one, the claim could not tell that a line has ended
	maxLinesPerScan = 500    // lines that one call of KeyHeads reads
	maxKnownLines   = 20_000 // lines of a topic that are kept in memory
)

// lines remembers which lines of one topic may have pending rows. A line contains
// the committed messages of one shard key that are not visible yet.
//
// Lines take turns, first come first served. The scan of the database, which
// finds the lines of other processes, takes its turn among them. So busy keys
// cannot starve old ones. All this is only a hint: the claims keep the order.
//
// The zero value is ready, and it is safe for concurrent use.
type lines struct {
	mu    sync.Mutex
	queue []string // shard keys, in the order of their turns
	// queued has the same keys, each with the time when this process last gave the line
	// a row that could be sent at once, or with zero.
	queued map[string]time.Time

	// backlogs has the keys whose new messages would have to wait, with the time
	// when that was last seen.
	backlogs map[string]time.Time

	needsScan   bool
	aheadOfScan int    // keys in the queue whose turns come before the scan's
	after       string // the shard key behind which the scan continues
	scanBegan   time.Time
}

// addBacklog adds a line that has just got a pending row. writtenAt is zero if the
// row's broker is not open.
func (l *lines) addBacklog(key string, writtenAt time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(l.queue) < maxKnownLines {
		l.enqueueWritten(key, writtenAt)
	} else {
		l.needsScan = true
	}

	// New rows do not prolong a backlog, or that of a busy key would never end.
	if _, known := l.backlogs[key]; !known {
		l.noteBacklog(key)
	}
}

// retry gives the lines of lineClaim.blocked another turn.
func (l *lines) retry(blocked map[string]time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, key := range slices.Sorted(maps.Keys(blocked)) {
		l.enqueueWritten(key, blocked[key])
	}
}

func (l *lines) enqueueWritten(key string, writtenAt time.Time) {
	l.enqueue(key)
	if writtenAt.After(l.queued[key]) {
		l.queued[key] = writtenAt
	}
}

func (l *lines) enqueue(key string) {
	if l.isQueued(key) {
		return
	}

	if l.queued == nil {
		l.queued = make(map[string]time.Time)
	}
	l.queued[key] = time.Time{}
	l.queue = append(l.queue, key)
}

func (l *lines) isQueued(key string) bool {
	_, ok := l.queued[key]
	return ok
}

func (l *lines) noteBacklog(key string) {
	if l.backlogs == nil {
		l.backlogs = make(map[string]time.Time)
	}

	if _, known := l.backlogs[key]; known || len(l.backlogs) < maxKnownLines {
		l.backlogs[key] = time.Now()
	}
}

// take removes the first keys of the queue, and returns their claim of up to limit rows.
func (l *lines) take(limit int) lineClaim {
	l.mu.Lock()
	defer l.mu.Unlock()

	n := min(max(limit/minRowsPerLine, 1), len(l.queue))
	asked := lineClaim{
		keys:      slices.Clone(l.queue[:n]),
		perLine:   limit / max(n, 1),
		crowded:   len(l.queue) > n,
		writtenAt: make(map[string]time.Time, n),
	}

	l.queue = l.queue[n:]
	l.aheadOfScan = max(l.aheadOfScan-n, 0)
	for _, key := range asked.keys {
		asked.writtenAt[key] = l.queued[key]
		delete(l.queued, key)
	}

	return asked
}

// lineClaim describes one claim of lines.
type lineClaim struct {
	keys    []string
	perLine int  // the most rows of one line
	crowded bool // other lines had to wait

	writtenAt map[string]time.Time // see lines.queued
}

// blocked returns the lines that have a new row of this process, and none in the claim.
func (c lineClaim) blocked(claims []txn.Claim) map[string]time.Time {
	blocked := maps.Clone(c.writtenAt)
	for i := range claims {
		delete(blocked, claims[i].Message.ShardKey)
	}
	maps.DeleteFunc(blocked, func(_ string, at time.Time) bool { return time.Since(at) > txn.HeadStart })

	return blocked
}

// endTurns queues those of the taken keys again whose lines may have more rows
// to claim. A line that is stuck is left to a later scan. It reports whether the
// claim has reached none of its limits.
func (l *lines) endTurns(asked lineClaim, claims []txn.Claim, visible map[string]bool) (caughtUp bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// Large bodies have left no room for the last keys, so these come first now.
	outOfRoom := worker.BodyBytes(claims) >= txn.ClaimBytes
	if outOfRoom {
		served := slices.Index(asked.keys, claims[len(claims)-1].Message.ShardKey) + 1
		for _, key := range asked.keys[served:] {
			l.enqueue(key)
		}
	}

	caughtUp = !outOfRoom && !asked.crowded
	for _, line := range courier.SplitByKey(claims) {
		last := &line[len(line)-1].Message
		drained := !outOfRoom && len(line) < asked.perLine
		caughtUp = caughtUp && drained
		if !visible[last.TxID] {
			continue
		}

		if drained && !l.isQueued(last.ShardKey) {
			delete(l.backlogs, last.ShardKey)
		}
		if !drained {
			l.enqueue(last.ShardKey)
		}
	}

	return caughtUp
}

func (l *lines) hasWork() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	return l.needsScan || len(l.queue) > 0
}

func (l *lines) hasBacklog(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	_, known := l.backlogs[key]
	return known
}

// dropBacklogs forgets the backlogs that were last seen before a time.
func (l *lines) dropBacklogs(before time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.dropBacklogsLocked(before)
}

func (l *lines) dropBacklogsLocked(before time.Time) {
	maps.DeleteFunc(l.backlogs, func(_ string, seen time.Time) bool { return seen.Before(before) })
}

func (l *lines) requestScan() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.needsScan = true
}

// nextScan reports whether it is the scan's turn, and where the scan continues.
func (l *lines) nextScan() (after string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.after == "" {
		l.scanBegan = time.Now()
	}

	return l.after, l.needsScan && l.aheadOfScan == 0
}

// addScanned adds the lines that the scan has found next.
func (l *lines) addScanned(heads []txn.KeyHead) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, head := range heads {
		if head.Due {
			l.enqueue(head.ShardKey)
		}
		if head.Late {
			l.noteBacklog(head.ShardKey)
		}
	}
	l.aheadOfScan = len(l.queue)

	if len(heads) == maxLinesPerScan {
		l.after = heads[len(heads)-1].ShardKey
		return
	}

	// The scan is complete. A newer backlog was too young for it to confirm.
	l.needsScan = false
	l.after = ""
	l.dropBacklogsLocked(l.scanBegan.Add(-txn.BacklogAge))
}

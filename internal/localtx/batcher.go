package localtx

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// batcher lets the local transactions of several requests share a round trip,
// each in its own database transaction; see batch. Under load, this saves most
// of what a transaction costs besides its statements: a COMMIT that waits for
// the disk, a round trip, and the wake-up of a session.
//
// One request leads: it runs its own local transaction and those of all
// requests that wait. Requests that arrive meanwhile wait, and one of them
// leads next. So without load, no request waits. There is more than one leader
// when the waiting requests fill a batch, or when a leader takes long.
//
// Only kinds with the option Batch take part, because sharing cannot be hidden.
// Statements that were sent behind a blocked one cannot be taken back, so their
// requests wait; and the short time limits that bound this wait are visible to
// triggers.
//
// A local transaction takes part only if its statements are known in advance
// and leave nothing in the session. Kinds that set the isolation level run
// alone, so that other sessions see their changes only when these are durable.
// So do kinds with their own lock timeout, because a batch sets one.
type batcher struct {
	runner *Runner

	mu      sync.Mutex
	leaders int
	waiting []*member
	stats   map[string]*kindStats // by kind
}

const (
	// maxBatchSize is the largest number of local transactions in a batch. Larger
	// batches save little more, and leave the CPU idle while they wait for the disk.
	maxBatchSize = 16

	// After maxLeadTime, the next leader starts without waiting for the current
	// one.
	maxLeadTime = 10 * time.Millisecond

	// A batch counts as slow if its local transactions take longer than
	// slowPace on average. Such transactions gain more from running in
	// parallel.
	slowPace = time.Millisecond

	// maxBatchBodySize is the largest body of a message in a batch, in bytes, because
	// a batch is sent as a whole.
	maxBatchBodySize = 16 << 10
)

// A kind collects strikes for batches that went badly, and each good batch
// halves them. With maxStrikes, the kind's next soloRunsAfterStrikes local
// transactions run alone.
const (
	strikesSlow          = 1 // the cause may be a busy CPU
	strikesRepeated      = 4 // a local transaction had to be repeated alone, and may have held up the others
	maxStrikes           = 8
	soloRunsAfterStrikes = 1000
)

// kindStats records how well a kind has done in batches.
type kindStats struct {
	strikes      int
	soloRunsLeft int // number of local transactions that must run alone before the kind joins batches again
}

// member is a local transaction that takes part in a batch or waits for one.
type member struct {
	attempt *txn.Attempt
	task    task.Task
	leads   chan bool // true: the member becomes the leader; false: its run has ended
	run     *run
	ending  ending
}

// accepts reports whether a local transaction may join a batch.
func (b *batcher) accepts(a *txn.Attempt, w task.Task) bool {
	if !a.Kind.Batch || len(a.Message.Body) > maxBatchBodySize {
		return false
	}

	needsSteps := w.Handle != nil || w.Apart.Needed() || inspectsResult(a, w)
	hasOwnSettings := w.Level != "" || w.SetsMode || w.LockTimeout > 0 || a.Kind.Timeout < b.runner.timing.BatchTimeout
	if needsSteps || hasOwnSettings || w.Opening() > 0 || !b.runner.residue.KnowsCode() || failpoint.Armed("local") {
		return false
	}

	return !slices.ContainsFunc(w.Statements, func(s task.Statement) bool {
		return b.runner.residue.Of(s.SQL) != residue.None || slices.ContainsFunc(s.Args, mayRunUserCode)
	})
}

// mayRunUserCode reports whether pgx may call a user's own code to encode an
// argument. If that code panics, the result of the whole round trip is unknown,
// which would harm the other requests in it.
func mayRunUserCode(arg any) bool {
	switch arg.(type) {
	case nil, bool, int, int32, int64, float64, string, []byte, []int, []int64, []string, json.RawMessage, time.Time:
		return false
	default:
		return true
	}
}

// run runs a local transaction in a batch, as its leader or not. It returns
// endRunAlone if the transaction has to run alone.
func (b *batcher) run(ctx context.Context, a *txn.Attempt, w task.Task) (*run, ending) {
	m := &member{attempt: a, task: w}

	b.mu.Lock()
	stats := b.kindStats(m)
	if stats.soloRunsLeft > 0 {
		stats.soloRunsLeft--
		b.mu.Unlock()
		return nil, ending{kind: endRunAlone}
	}

	if b.leaders == 0 || len(b.waiting)+1 >= maxBatchSize {
		b.leaders++
	} else {
		m.leads = make(chan bool, 1)
		b.waiting = append(b.waiting, m)
		b.mu.Unlock()
		if !<-m.leads {
			return m.run, m.ending
		}
		b.mu.Lock()
	}
	members := b.takeMembers(m)
	b.mu.Unlock()

	b.lead(ctx, members)
	return m.run, m.ending
}

// lead runs the local transactions of a batch, and tells the other members how
// they ended.
func (b *batcher) lead(ctx context.Context, members []*member) {
	passLead := time.AfterFunc(maxLeadTime, b.passLead)
	finished := false

	// This runs after a panic, too, or the other members would wait for ever.
	defer func() {
		for i, m := range members {
			switch {
			case finished:
			case m.run == nil:
				m.ending = ending{kind: endFailed, err: panicked(errLeaderPanicked)}
			default:
				m.ending = ending{kind: endUnknown, err: errLeaderPanicked}
			}

			if i > 0 {
				m.leads <- false
			}
		}
	}()

	b.runner.runTogether(ctx, members)
	if passLead.Stop() {
		b.passLead()
	}

	b.recordStrikes(members)
	finished = true
}

var errLeaderPanicked = errors.New("another request in the same batch has panicked")

// runTogether runs the members' local transactions in a batch, and sets each
// member's run and ending. If it gets no connection, run stays nil.
func (s *Runner) runTogether(ctx context.Context, members []*member) {
	// A batch of several kinds must not wait for the share of one of them.
	slot := members[0].attempt.Kind.Name
	if slices.ContainsFunc(members, func(m *member) bool { return m.attempt.Kind.Name != slot }) {
		slot = ""
	}

	waiting, cancel := context.WithTimeout(ctx, members[0].attempt.Kind.Timeout)
	defer cancel()

	conn, err := s.acquire(waiting, slot)
	if err != nil {
		for _, m := range members {
			m.ending = noConnection(err)
		}
		return
	}

	all := make(batch, len(members))
	for i, m := range members {
		m.run = newRun(s, conn, slot, m.attempt, m.task, false)
		all[i] = m.run
	}

	// The batcher could not know this earlier, because it depends on the
	// session's isolation level.
	if slices.ContainsFunc(all, func(r *run) bool { return r.inSteps }) {
		all.endAll(ending{kind: endRunAlone})
		conn.Release()
		s.slots.free(slot)
	} else {
		s.runBatch(ctx, all, waiting.Done())
	}

	for _, m := range members {
		m.ending = m.run.ending
	}
}

// takeMembers returns the members of the next batch: first, its leader, and members
// that it removes from b.waiting. All have the same timeout, because that
// bounds the wait for a connection and for a silent database. The caller holds
// the mutex.
func (b *batcher) takeMembers(first *member) []*member {
	together := []*member{first}
	b.waiting = slices.DeleteFunc(b.waiting, func(m *member) bool {
		joins := len(together) < maxBatchSize && m.attempt.Kind.Timeout == first.attempt.Kind.Timeout
		if joins {
			together = append(together, m)
		}
		return joins
	})

	return together
}

// kindStats returns the kindStats of the member's kind. The caller holds the mutex.
func (b *batcher) kindStats(m *member) *kindStats {
	stats, ok := b.stats[m.attempt.Kind.Name]
	if !ok {
		stats = &kindStats{}
		b.stats[m.attempt.Kind.Name] = stats
	}

	return stats
}

// recordStrikes updates the statistics of each kind in a batch that has ended.
func (b *batcher) recordStrikes(members []*member) {
	b.mu.Lock()
	defer b.mu.Unlock()

	strikes := make(map[*kindStats]int, 1)
	slow := isSlow(members)
	for _, m := range members {
		n := 0
		switch {
		case slow:
			n = strikesSlow
		case m.ending.kind == endRunAlone:
			n = strikesRepeated
		}

		stats := b.kindStats(m)
		strikes[stats] = max(strikes[stats], n)
	}

	for stats, n := range strikes {
		stats.strikes += n
		if n == 0 {
			stats.strikes /= 2
		}

		if stats.strikes >= maxStrikes {
			*stats = kindStats{soloRunsLeft: soloRunsAfterStrikes}
		}
	}
}

// isSlow reports whether all members have committed, and have taken longer than
// slowPace on average.
func isSlow(members []*member) bool {
	if slices.ContainsFunc(members, func(m *member) bool { return m.run == nil || m.ending.kind != endCommitted }) {
		return false
	}

	first := members[0].run.row
	last := members[len(members)-1].run.row
	return last.DecidedAt.Sub(first.DecidedAt) > time.Duration(len(members)-1)*slowPace
}

// passLead hands the lead to the member that has waited longest. It appoints nobody
// if another leader is active and the waiting members would not fill a batch.
func (b *batcher) passLead() {
	b.mu.Lock()
	defer b.mu.Unlock()

	if len(b.waiting) == 0 || (b.leaders > 1 && len(b.waiting) < maxBatchSize) {
		b.leaders--
		return
	}

	b.waiting[0].leads <- true
	b.waiting = slices.Delete(b.waiting, 0, 1)
}

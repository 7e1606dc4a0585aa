package localtx

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// batcher lets the local transactions of several requests share a round trip, each in its own database transaction; see
// batch. Under load, this saves most of what a transaction costs besides its statements: a COMMIT that waits for the disk,
// a round trip, and the wake-up of a session.
//
// One request leads: it runs its own local transaction and those of all requests that wait. Requests that arrive meanwhile
// wait, and one of them leads next. So without load, no request waits. There is more than one leader when more requests
// wait than fit into one batch, or when a leader takes long.
//
// Only kinds with the option Batch take part, because sharing cannot be hidden. Statements that were sent behind a blocked one cannot
// be taken back, so their requests wait; and the short time limits that bound this wait are visible to triggers.
//
// A local transaction takes part only if its statements are known in advance and leave nothing in the session. Kinds that set the
// isolation level run alone, so that other sessions see their changes only when these are durable. So do kinds with their own lock
// timeout, because a batch sets one.
type batcher struct {
	runner *Runner

	mu      sync.Mutex
	leading int
	waiting []*member
	stats   map[string]*kindStats // by kind
}

const (
	batchMost = 32                    // most local transactions in a batch
	batchLead = 10 * time.Millisecond // after this time, the next leader starts without waiting for the current one
	// A batch counts as slow if its local transactions take longer than batchPace on average. Such transactions gain more from
	// running in parallel.
	batchPace = time.Millisecond
	batchSlow = 8 // after this many slow batches in a row, a kind runs alone batchRest times; fewer may be due to a busy CPU
	batchRest = 1000
	// batchBody is the largest body of a message in a batch, in bytes, because a batch is sent as a whole.
	batchBody = 16 << 10
)

// kindStats records how well a kind has done in batches; see batcher.learn.
type kindStats struct {
	most  int // current limit on the size of a batch with this kind
	slow  int // how many batches in a row were slow
	apart int // number of local transactions that must run alone before the kind joins batches again
}

// member is a local transaction that takes part in a batch or waits for one.
type member struct {
	attempt *txn.Attempt
	task    task.Task
	leads   chan bool // true: the member becomes the leader; false: its run has ended
	run     *run
	ending  ending
}

// takes reports whether a local transaction may join a batch.
func (b *batcher) takes(a *txn.Attempt, w task.Task) bool {
	if !a.Kind.Batch || w.Handle != nil || w.Apart.Needed() || w.Begin != task.Begin || w.LockTimeout > 0 || len(a.Message.Body) > batchBody || a.Kind.NeedsResult() ||
		a.Kind.Timeout < b.runner.timing.BatchWithin || failpoint.Armed("local") {
		return false
	}
	return !slices.ContainsFunc(w.Statements, func(s task.Statement) bool {
		return !b.runner.residue.LeavesNothing(s.SQL) || slices.ContainsFunc(s.Args, hasCode)
	})
}

// hasCode reports whether pgx may call a user's own code to encode an argument. If that code panics, the result of the
// whole round trip is unknown, which would harm the other requests in it.
func hasCode(arg any) bool {
	switch arg.(type) {
	case nil, bool, int, int32, int64, float64, string, []byte, []int, []int64, []string, json.RawMessage, time.Time:
		return false
	default:
		return true
	}
}

// run runs a local transaction in a batch, as its leader or not. It returns endApart if the transaction has to run alone.
func (b *batcher) run(ctx context.Context, a *txn.Attempt, w task.Task) (*run, ending) {
	m := &member{attempt: a, task: w}
	b.mu.Lock()
	stats := b.kindStats(m)
	if stats.apart > 0 {
		stats.apart--
		b.mu.Unlock()
		return nil, ending{kind: endApart}
	}
	if b.leading == 0 || len(b.waiting) >= stats.most {
		b.leading++
	} else {
		m.leads = make(chan bool, 1)
		b.waiting = append(b.waiting, m)
		b.mu.Unlock()
		if !<-m.leads {
			return m.run, m.ending
		}
		b.mu.Lock()
	}
	members := b.take(m)
	b.mu.Unlock()
	b.lead(ctx, members)
	return m.run, m.ending
}

// lead runs the local transactions of a batch, and tells the other members how they ended.
func (b *batcher) lead(ctx context.Context, members []*member) {
	pass := time.AfterFunc(batchLead, b.pass)
	over := false
	defer func() { // runs after a panic, too, because the others would wait for ever
		for i, m := range members {
			switch {
			case over:
			case m.run == nil:
				m.ending = ending{kind: endFailed, err: panicked(errLeader)}
			default:
				m.ending = ending{kind: endUnknown, err: errLeader}
			}
			if i > 0 {
				m.leads <- false
			}
		}
	}()
	b.runner.runTogether(ctx, members)
	if pass.Stop() {
		b.pass()
	}
	b.learn(members)
	over = true
}

var errLeader = errors.New("the request that ran this local transaction with its own has panicked")

// runTogether runs the members' local transactions in a batch, and sets each member's run and ending. If it gets no connection,
// run stays nil.
func (s *Runner) runTogether(ctx context.Context, members []*member) {
	conn, err := s.acquire(ctx, members[0].attempt.Kind.Timeout)
	if err != nil {
		for _, m := range members {
			m.ending = unconnected(err)
		}
		return
	}
	all := make(batch, len(members))
	for i, m := range members {
		m.run = newRun(s, conn, m.attempt, m.task, false)
		all[i] = m.run
	}
	endings := slices.Repeat([]ending{{kind: endApart}}, len(all))
	if slices.ContainsFunc(all, func(r *run) bool { return r.inSteps }) { // not known earlier: depends on the session's isolation level
		conn.Release()
		<-s.slots
	} else {
		endings = s.carryOut(ctx, all)
	}
	for i, m := range members {
		m.ending = endings[i]
	}
}

// take returns the members of the next batch: first, its leader, and members that it removes from b.waiting. All have the same
// timeout, because that bounds the wait for a connection and for a silent database. The caller holds the mutex.
func (b *batcher) take(first *member) []*member {
	together, most := []*member{first}, b.kindStats(first).most
	b.waiting = slices.DeleteFunc(b.waiting, func(m *member) bool {
		limit := min(most, b.kindStats(m).most)
		if len(together) >= limit || m.attempt.Kind.Timeout != first.attempt.Kind.Timeout {
			return false
		}
		together, most = append(together, m), limit
		return true
	})
	return together
}

// kindStats returns the kindStats of the member's kind. The caller holds the mutex.
func (b *batcher) kindStats(m *member) *kindStats {
	stats, ok := b.stats[m.attempt.Kind.Name]
	if !ok {
		stats = &kindStats{most: 4}
		b.stats[m.attempt.Kind.Name] = stats
	}
	return stats
}

// learn adapts the size of batches. After a success, the next batch of a kind may have one more member; after a failure
// only half as many, because the members after the failed one need another round trip. Kinds that are slow, or that often
// have to be repeated alone, run alone for some time.
func (b *batcher) learn(members []*member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	went := make(map[*kindStats]cost, 1)
	for _, m := range members {
		stats := b.kindStats(m)
		went[stats] = max(went[stats], m.ending.cost())
	}
	first, last := members[0].run, members[len(members)-1].run
	slow := first != nil && !slices.ContainsFunc(members, func(m *member) bool { return m.ending.kind != endCommitted }) &&
		last.row.DecidedAt.Sub(first.row.DecidedAt) > time.Duration(len(members)-1)*batchPace
	for stats, c := range went {
		switch {
		case slow:
			stats.slow++
		case c == costNone:
			stats.most, stats.slow = max(stats.most, min(len(members)+1, batchMost)), 0
		default:
			stats.most /= 2
		}
		if stats.slow >= batchSlow || stats.most < 2 && c == costRun {
			*stats = kindStats{most: 2, apart: batchRest}
		}
		stats.most = max(stats.most, 2)
	}
}

// cost is what the failure of one local transaction costs the rest of its batch.
type cost int

const (
	costNone cost = iota
	costTrip      // the members after it need another round trip
	costRun       // it has to be repeated alone, and may have held up the others
)

func (e ending) cost() cost {
	switch e.kind {
	case endCommitted, endUnknown, endWaiting:
		return costNone
	case endApart:
		return costRun
	default:
		return costTrip
	}
}

// pass hands the lead to the member that has waited longest. It appoints nobody if another leader is active and the waiting
// members would not fill a batch.
func (b *batcher) pass() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 || b.leading > 1 && len(b.waiting) < b.kindStats(b.waiting[0]).most {
		b.leading--
		return
	}
	b.waiting[0].leads <- true
	b.waiting = slices.Delete(b.waiting, 0, 1)
}

// Package scheduled turns scheduled messages into published ones when they are
// due.
//
// A scheduled message is a row of txsvc.transactions that txsvc.schedule has
// written. One database transaction makes the row pending, and adds the message
// to txsvc.published. From then on, it is like a message that was published with
// a chosen id.
//
// No lock delays the messages of other keys. A pass skips the messages that are being
// cancelled, and those whose ordered key another transaction holds. The latter wait
// for the key's lock in the background.
package scheduled

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Releaser publishes the due messages of a database. Only one goroutine at a
// time may use it, but all replicas may have one.
type Releaser struct {
	db      *postgres.DB
	passes  map[string]*pass // by topic
	failing map[string]bool  // the topics whose last batch has failed
	waiter  *lockWaiter

	found  map[string]bool // the topics that had scheduled messages at the last scan
	scanAt time.Time       // no scan begins before this time
}

// New returns a Releaser for the database.
func New(db *postgres.DB) *Releaser {
	return &Releaser{db: db, passes: make(map[string]*pass), failing: make(map[string]bool), waiter: newLockWaiter(db)}
}

// ReleaseDue publishes one batch of due messages for each of the topics. It
// returns their number, and the time until the next message is due: 0 if more
// are due now, and pause.Forever if none is scheduled. A topic that fails does
// not hold up the others. Waits for busy keys go on until ctx is done.
func (r *Releaser) ReleaseDue(ctx context.Context, topics []string) (released int, wait time.Duration, err error) {
	topics, untilScan, err := r.withMessages(ctx, topics)
	if err != nil {
		return 0, 0, fmt.Errorf("looking for topics with scheduled messages: %w", err)
	}

	topics, untilNextPass := r.withoutWaiting(topics)

	due, wait, err := r.findDue(ctx, topics)
	if err != nil {
		return 0, 0, fmt.Errorf("looking for due messages: %w", err)
	}
	wait = min(wait, untilScan, untilNextPass)

	released, err = r.releaseTopics(ctx, due)

	for _, topic := range due {
		// The topic's next time is not known yet.
		wait = min(wait, gatherTime)
		if r.passes[topic].isBehind {
			wait = 0
		}
	}

	afterWait, isWaiting := r.waiter.collect()
	if isWaiting {
		wait = min(wait, gatherTime)
	}

	return released + afterWait, wait, err
}

// The work that each pass repeats is charged under these names.
const (
	searchJob = "scheduled messages"
	skipJob   = "skipped scheduled messages"
)

// gatherTime is the shortest wait after a topic has caught up. Messages that
// become due meanwhile share a batch.
const gatherTime = 20 * time.Millisecond

// shortLook is how far searches look ahead among dead rows, because cancelled
// messages stay in the index at their times.
const shortLook = 2 * time.Second

// withMessages leaves out the topics without scheduled messages, if one scan costs
// less than their lookups. A scan passes dead rows, so it is throttled, and its last
// result counts meanwhile. wait is then the time until the next scan.
func (r *Releaser) withMessages(ctx context.Context, topics []string) (own []string, wait time.Duration, err error) {
	hasFloors := r.db.Floors().Rows.Scheduled != nil
	if len(topics) <= postgres.FewTopics || hasFloors {
		return topics, pause.Forever, nil
	}

	began := time.Now()
	wait = r.scanAt.Sub(began)
	if wait <= 0 {
		names, err := postgres.CollectFixed(ctx, r.db, pgx.RowTo[string], selectTopics)
		if err != nil {
			return nil, 0, err
		}

		r.found = make(map[string]bool, len(names))
		for _, name := range names {
			r.found[name] = true
		}
		throttle := r.db.Budget().Charge(searchJob, time.Since(began))
		r.scanAt = time.Now().Add(min(throttle, shortLook))
		wait = pause.Forever
	}

	for _, topic := range topics {
		if r.found[topic] {
			own = append(own, topic)
		}
	}

	return own, wait, nil
}

// withoutWaiting leaves out the topics that wait for their next pass; see
// orderedInterval. wait is the time until the first of those passes.
func (r *Releaser) withoutWaiting(topics []string) (ready []string, wait time.Duration) {
	if r.db.Floors().Rows.Scheduled == nil {
		return topics, pause.Forever
	}

	now := time.Now()
	wait = pause.Forever
	for _, topic := range topics {
		if p := r.passes[topic]; p != nil && !p.isBehind && p.nextAt.After(now) {
			wait = min(wait, p.nextAt.Sub(now))
		} else {
			ready = append(ready, topic)
		}
	}

	return ready, wait
}

type topicState struct {
	Topic string
	Now   time.Time
	Next  *time.Time // nil: no message is scheduled
}

// findDue returns the topics with due messages, and the time until another topic
// needs a look.
func (r *Releaser) findDue(ctx context.Context, topics []string) (due []string, wait time.Duration, err error) {
	if len(topics) == 0 {
		return nil, pause.Forever, nil
	}

	began := time.Now()
	floors := &r.db.Floors().Rows
	for _, topic := range topics {
		switch p := r.passes[topic]; {
		case p == nil:
			r.passes[topic] = newPass(began, floors.Scheduled[topic])
		case p.hasEnded(began):
			r.passes[topic] = p.next(began, floors.Scheduled[topic])
		}
	}
	times, seqs := r.positions(topics)

	wait = pause.Forever
	var look *time.Duration
	if floors.Scheduled != nil {
		wait = shortLook
		look = new(shortLook)
	}

	states, err := postgres.CollectFixed(ctx, r.db, pgx.RowToStructByPos[topicState], selectNext,
		stmt.Args{"topics": topics, "times": times, "seqs": seqs, "look_ahead": look})
	if err != nil {
		return nil, 0, err
	}
	r.throttleFronts(states, time.Since(began))

	for _, s := range states {
		p := r.passes[s.Topic]
		sawFront := p.position == p.front

		if s.Next != nil && !s.Next.After(s.Now) {
			due = append(due, s.Topic)
			continue
		}

		p.catchUp(s.Now)
		if s.Next != nil {
			wait = min(wait, s.Next.Sub(s.Now))
		}
		if p.hasSkipped || !sawFront {
			wait = min(wait, max(time.Until(p.endsAt), gatherTime))
		}
		if p.isShort {
			wait = min(wait, max(time.Until(p.floorAt), gatherTime))
		}
	}

	return due, wait, nil
}

// positions returns the position of each topic's pass, as arguments of a statement.
func (r *Releaser) positions(topics []string) (times []time.Time, seqs []int64) {
	for _, topic := range topics {
		at := r.passes[topic].position
		times = append(times, at.deliverAt)
		seqs = append(seqs, at.seq)
	}

	return times, seqs
}

// throttleFronts charges a search to the topics whose passes have begun with it,
// because their next passes will repeat that work.
func (r *Releaser) throttleFronts(states []topicState, took time.Duration) {
	var topics []string
	for _, s := range states {
		if p := r.passes[s.Topic]; p.position == p.front {
			topics = append(topics, s.Topic)
		}
	}
	if len(topics) == 0 {
		return
	}

	throttle := r.db.Budget().Charge(searchJob, took, topics...)
	for _, topic := range topics {
		r.passes[topic].extend(throttle)
	}
}

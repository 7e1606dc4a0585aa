package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// turnSort says what happens beside a turn's steady requests.
type turnSort int

const (
	sortWarmUp   turnSort = iota // only faults count
	sortSteady                   // nothing else happens
	sortReplace                  // a stored function is replaced
	sortBacklogs                 // the ways' backlogs drain
)

// replaceDurations is the length of a turn of sortReplace, in multiples of -duration.
// It gives the service time to notice the new function.
const replaceDurations = 8

// turnPlan describes a measurement. Its requests take the ways in turn.
type turnPlan struct {
	name string
	sort turnSort
	ways []surroundWay
}

func (s surrounding) warmUp() turnPlan { return turnPlan{"warm-up", sortWarmUp, s.ways} }

// plans gives each way a turn of its own, because a mixture hides the way that suffers.
func (s surrounding) plans() (plans []turnPlan) {
	if s.timedMessages > 0 {
		return []turnPlan{{"backlogs", sortBacklogs, s.ways}}
	}

	for _, w := range s.ways {
		plans = append(plans, turnPlan{w.name, sortSteady, []surroundWay{w}})
	}
	if s.isPooled {
		plans = append(plans, turnPlan{"replaced function", sortReplace, []surroundWay{halfWay}})
	}

	return plans
}

// surroundTurn is the result of a measurement.
type surroundTurn struct {
	name        string
	first, last int   // the numbers of its requests and backlogs
	accepted    []int // the numbers of the requests that were answered as committed

	received int // different messages that the consumer got
	refused  refusals
	defects  defects
	figures  figures
}

// has reports whether a message belongs to the turn.
func (t *surroundTurn) has(n int) bool {
	request := n % furtherOffset
	return t.first <= request && request <= t.last
}

// takeTurn sends requests at a steady rate, and waits until the consumer has the
// message of each note.
func (t *trial) takeTurn(ctx context.Context, plan turnPlan) (*surroundTurn, error) {
	turn := &surroundTurn{name: plan.name, first: t.numbers + 1}

	if plan.sort == sortBacklogs {
		if err := t.publishBacklogs(ctx); err != nil {
			return nil, fmt.Errorf("publishing the backlogs: %w", err)
		}
	}
	turn.last = t.numbers

	began := time.Now()
	before, err := t.readWork(ctx)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	sentAt := make(map[int]time.Time)
	c := &clients{send: func(ctx context.Context, n int) string {
		mu.Lock()
		sentAt[n] = time.Now()
		mu.Unlock()

		return t.send(ctx, plan.ways[n%len(plan.ways)], n)
	}}
	c.last.Store(int64(t.numbers))

	stop := c.sendSteadily(ctx, t.rate)
	err = t.accompany(ctx, plan.sort, turn)
	took := time.Since(began)
	stop()
	if err != nil {
		return nil, err
	}

	t.numbers = int(c.last.Load())
	turn.last = t.numbers
	turn.accepted = c.accepted
	turn.refused = c.takeAnswers().refused

	notes, err := t.readNotes(ctx, turn)
	if err != nil {
		return nil, err
	}
	turn.received = t.awaitMessages(ctx, len(notes), func(m numberedMessage) bool { return turn.has(m.n) })

	after, err := t.readWork(ctx)
	if err != nil {
		return nil, err
	}

	cost := after.minus(before, float64(turn.received))
	switch {
	case plan.sort == sortWarmUp:
		return turn, t.awaitCalm(ctx)
	case turn.received == 0:
	case plan.sort == sortSteady:
		turn.figures = figuresOf(cost, t.medianWait(sentAt), 0)
	case plan.sort == sortReplace: // the search for the new code may fall into the turn or after it
		turn.figures = figuresOf(work{}, t.medianWait(sentAt), 0)
	case plan.sort == sortBacklogs:
		turn.figures = figuresOf(cost, 0, took)
	}

	return turn, nil
}

// accompany returns when the requests of a turn should end. So far, the turn has only
// the numbers of its backlogs.
func (t *trial) accompany(ctx context.Context, sort turnSort, turn *surroundTurn) error {
	length := t.survey.Duration

	switch sort {
	case sortWarmUp:
		pause.For(ctx, t.survey.Warm)
	case sortSteady:
		pause.For(ctx, length)
	case sortReplace:
		pause.For(ctx, length)
		if _, err := t.pool.Exec(ctx, replaceFunction); err != nil {
			return err
		}
		pause.For(ctx, (replaceDurations-1)*length)
	case sortBacklogs:
		t.awaitMessages(ctx, t.timedMessages, func(m numberedMessage) bool { return turn.has(m.n) && m.isNear() })

		// The other messages are only checked, so they need not take long.
		for _, link := range t.network.links {
			link.SetLatency(0, 0)
		}
	}

	return ctx.Err()
}

// publishBacklogs uses one transaction, so that all backlogs appear at the same moment.
func (t *trial) publishBacklogs(ctx context.Context) error {
	return pgx.BeginFunc(ctx, t.pool, func(tx pgx.Tx) error {
		for _, w := range t.ways {
			if w.backlog == 0 {
				continue
			}

			if _, err := tx.Exec(ctx, w.statement, t.numbers+1, t.numbers+w.backlog, t.topic(w), w.keys); err != nil {
				return err
			}
			t.numbers += w.backlog
		}
		return nil
	})
}

// A trial is calm if it needs less than calmCPU in calmTime.
const (
	calmTime = 300 * time.Millisecond
	calmCPU  = calmTime / 5
)

// awaitCalm waits for the work of a start, such as the search of the catalog. That work
// would otherwise count as the cost of the first ways.
func (t *trial) awaitCalm(ctx context.Context) error {
	before, err := t.readWork(ctx)

	for deadline := time.Now().Add(dispatchTimeout); err == nil && time.Now().Before(deadline); {
		pause.For(ctx, calmTime)

		var after work
		after, err = t.readWork(ctx)
		if after.cpu-before.cpu < milliseconds(calmCPU) {
			break
		}
		before = after
	}

	return err
}

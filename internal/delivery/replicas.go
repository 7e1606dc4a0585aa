package delivery

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// announceDelay is how long new rows wait for the dispatcher of this process before
	// it asks other replicas for help.
	announceDelay = 50 * time.Millisecond
	// announceInterval is the shortest time between two such requests. Each makes all
	// replicas poll, and they go on by themselves while they find rows.
	announceInterval = time.Second
	// maxSearchRest is the longest pause after a costly search.
	maxSearchRest = time.Second
)

// poll wakes the dispatcher for the rows that wait in the database, whichever
// replica has written them.
func (s *Service) poll(ctx context.Context) {
	if s.idleness.check(ctx) {
		s.dispatcher.wakeOnly(ctx, nil, time.Now())
		return
	}

	began := time.Now()
	release := s.scheduler.AcquireQuerySlot()
	asked := time.Now()
	found, err := s.store.Groups(ctx)
	release()
	if err != nil {
		s.log.DebugContext(ctx, "failed to poll for pending rows", "error", err)
		s.dispatcher.wakeGroup(txn.Group{}) // it logs a warning if its claim fails, too
		return
	}

	// A backlog can have no due rows for a moment, because all of them are claimed.
	s.dispatcher.wakeOnly(ctx, found, began.Add(-txn.BacklogAge))

	if len(found) > 0 {
		pause.For(ctx, restAfterSearch(time.Since(asked)))
	}
}

// restAfterSearch returns the pause after a search for pending rows that took the
// given time. While a broker is down, each search reads its backlog again. Without
// the pause, those searches would keep a busy database from catching up.
func restAfterSearch(took time.Duration) time.Duration {
	const factor = 5

	return min(factor*took, maxSearchRest)
}

// pollNow starts a poll, because the database may have new rows.
func (s *Service) pollNow() {
	s.idleness.invalidate()
	pause.Wake(s.notified)
}

// adopt takes over the rows of dead processes. While the service is idle, only
// a late COMMIT of a process that has long been dead can add such rows, so one
// search per lease is enough.
func (s *Service) adopt(ctx context.Context) {
	if s.idleness.isIdle.Load() && time.Since(s.adoptedAt) < s.timing.Lease() {
		return
	}

	s.adoptedAt = time.Now()
	if s.adoptRows(ctx) > 0 {
		s.idleness.invalidate()
	}
}

// adoptRows turns the leftovers of dead processes into pending rows: their
// unconfirmed transactions, and the batches of published messages that they
// were sending. It returns the number of rows.
func (s *Service) adoptRows(ctx context.Context) int64 {
	rows, err := s.store.Adopt(ctx)
	if s.published != nil {
		published, publishedErr := s.published.AdoptPublished(ctx)
		rows += published
		err = errors.Join(err, publishedErr)
	}

	if rows > 0 {
		s.log.InfoContext(ctx, "took over unconfirmed messages of a dead process; searching the queues for them",
			"messages", rows)
	}
	if err != nil && ctx.Err() == nil {
		s.log.WarnContext(ctx, "failed to take over the messages of dead processes; retrying", "error", err)
	}

	return rows
}

// announce asks other replicas for help if new rows wait behind an earlier step of
// this one. Nobody can help with rows that are on their way already, or if no broker
// accepts messages. NOTIFY is never part of a business transaction, because
// there it would make all COMMITs wait for one another.
func (s *Service) announce(ctx context.Context) {
	askForHelp := rate.NewLimiter(rate.Every(announceInterval), 1)

	for {
		select {
		case <-ctx.Done():
			return
		case <-s.announceNow:
		case <-s.maybeBehind:
			pause.For(ctx, announceDelay)
			if s.scheduler.LongestWait(s.dispatcher) < announceDelay || !askForHelp.Allow() {
				continue
			}
		}

		notifying, cancel := context.WithTimeout(ctx, s.timing.CallTimeout)
		if err := s.store.Notify(notifying); err != nil {
			s.log.DebugContext(ctx, "failed to notify other replicas; they will poll", "error", err)
		}
		cancel()
	}
}

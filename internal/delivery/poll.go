package delivery

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// poll is the search of the dispatcher's poller. It wakes the dispatcher for the
// rows that wait in the database, whichever replica has written them.
func (s *Service) poll(ctx context.Context, _ bool) (next worker.State, due time.Duration) {
	began := time.Now()
	if s.maySleep(ctx) {
		s.dispatcher.wakeOnly(nil, began)
		return worker.Asleep, pause.Forever
	}

	found, err := s.store.Groups(ctx)
	if err != nil {
		s.log.DebugContext(ctx, "failed to poll for pending rows", "error", err)
		s.dispatcher.wakeGroup(txn.Group{}) // it logs a warning if its claim fails, too
		return worker.Quiet, pause.Forever
	}

	s.watch.FollowPending(found)

	// A backlog can have no due rows for a moment, because all of them are claimed.
	s.dispatcher.wakeOnly(found, began.Add(-txn.BacklogAge))

	// While a broker is down, each poll reads its backlog again. The groups that
	// can be delivered go on meanwhile.
	if len(found) > 0 {
		throttle := s.budget.Charge("poll", time.Since(began))
		pause.For(ctx, min(throttle, s.timing.MaxBackoff))
	}

	return worker.Active, pause.Forever
}

// maySleep reports whether one query can replace the searches for pending rows and
// for dead processes. Store.Idle notices a silent process after half a lease, so
// the searches are back before any lease of that process ends.
func (s *Service) maySleep(ctx context.Context) bool {
	lease := s.timing.Lease()
	if time.Since(s.lastRequest()) < lease || time.Since(s.hadWorkAt) < lease {
		return false
	}

	isIdle, err := s.store.Idle(ctx)
	if err != nil {
		s.log.DebugContext(ctx, "failed to check whether the service is idle", "error", err)
	}
	if !isIdle {
		s.hadWorkAt = time.Now()
	}

	return isIdle
}

// endSleep starts a poll if the poller is asleep, because there are pending rows.
func (s *Service) endSleep() {
	if s.poller.State() == worker.Asleep {
		s.poller.Wake()
	}
}

// notifyReplicas makes all replicas poll after each call of WakeAll, until ctx is
// done. NOTIFY is never part of a business transaction, because there it would
// make all COMMITs wait for one another.
func (s *Service) notifyReplicas(ctx context.Context) {
	for pause.Until(ctx, pause.Forever, s.mustNotify) {
		notifying, cancel := context.WithTimeout(ctx, s.timing.CallTimeout)
		if err := s.store.Notify(notifying); err != nil {
			s.log.DebugContext(ctx, "failed to notify other replicas; they will poll", "error", err)
		}
		cancel()
	}
}

package delivery

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// resolverStore leases the rows of the resolver.
type resolverStore interface {
	// ClaimDue leases rows of the given brokers that have a half message and
	// are in no line.
	ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error)
}

// resolver is the worker for rows that have a half message and are in no line.
// It has one group for all brokers, so only one step runs at a time.
type resolver struct {
	store        resolverStore
	broker       Broker
	evidence     Evidence
	courier      *courier.Courier
	availability *courier.Availability
	memory       *budget.Pool
	timing       txn.Timing
	log          *slog.Logger

	limit    int            // rows of the next claim
	warnings rate.Sometimes // that the database does not answer, or has no tables
}

func (r *resolver) Step(ctx context.Context, _ txn.Group) (more bool) {
	claimable := r.evidence.Claimable(r.broker.Brokers())
	brokers := r.availability.WithGone(slices.DeleteFunc(claimable, r.courier.Holds().HoldsBroker))
	if len(brokers) == 0 {
		return false
	}

	memory := r.memory.Share()
	defer memory.Free()

	claims, err := worker.Claim(ctx, memory, func() ([]txn.Claim, error) {
		ctx, cancel := context.WithTimeout(ctx, r.timing.CallTimeout)
		defer cancel()

		return r.store.ClaimDue(ctx, brokers, r.limit)
	})
	if err != nil {
		r.warnings.Do(func() {
			r.log.WarnContext(ctx, "failed to claim pending deliveries; retrying",
				"error", err)
		})
		return false
	}
	if len(claims) == 0 {
		return false
	}

	more = len(claims) == r.limit || worker.BodyBytes(claims) >= txn.ClaimBytes

	ctx = context.WithoutCancel(ctx)
	writeBefore := claims[0].Lease.WriteBefore
	inTime, late := r.endHalves(ctx, r.courier.RerouteGone(ctx, claims, courier.ByResolver))
	r.adjustLimit(inTime, late, time.Until(writeBefore))

	return more || late > 0 && inTime > 0
}

// endHalves delivers the claims, and counts those that were finished before and
// after the end of their time to write. A claim whose turn comes after that time
// is given back without a search, because the next holder must search again.
func (r *resolver) endHalves(ctx context.Context, claims []txn.Claim) (inTime, late int) {
	var (
		mu      sync.Mutex
		skipped []txn.Claim
		group   errgroup.Group
	)
	group.SetLimit(courier.MaxParallel)

	for i, c := range claims {
		group.Go(func() error {
			// The first claims always run, so that a slow database cannot stop
			// the resolver from finding messages that are visible already.
			skip := i >= courier.MaxParallel && time.Now().After(c.Lease.WriteBefore)
			if !skip {
				r.courier.EndHalf(ctx, c, courier.ByResolver)
			}

			mu.Lock()
			defer mu.Unlock()

			if skip {
				skipped = append(skipped, c)
			} else if time.Now().Before(c.Lease.WriteBefore) {
				inTime++
			}
			return nil
		})
	}
	_ = group.Wait()

	r.courier.GiveBack(ctx, skipped, 0, nil)

	return inTime, len(claims) - inTime
}

// adjustLimit sizes the next claim, so that its rows can be sent in time. A row
// that is claimed in vain loses its place among the due rows, and must wait for
// new evidence. Under load, that could happen to the same row again and again.
func (r *resolver) adjustLimit(inTime, late int, timeLeft time.Duration) {
	switch {
	case late > 0:
		r.limit = max(inTime, courier.MaxParallel)
	case timeLeft > r.timing.WriteTimeout/2:
		r.limit = min(2*r.limit, worker.ClaimLimit)
	}
}

package delivery

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	claimLimit = 500 // rows per claim
	parallel   = 32  // claimed rows under way at the same time
	warnEvery  = 30 * time.Second
)

// deliverer delivers one claimed row with a half message.
type deliverer interface {
	Deliver(ctx context.Context, c txn.Claim, path string) bool
	Finds(ctx context.Context, c txn.Claim) (bool, error)
	RerouteRetired(ctx context.Context, claims []txn.Claim, path string) (rest []txn.Claim)
	Rollback(ctx context.Context, h txn.Half)
}

// resolver delivers rows that have a half message and are in no line. Only one goroutine at a time may use it.
type resolver struct {
	store   Store
	brokers evidence.Broker
	// evidence picks the brokers whose rows can be claimed now.
	evidence interface {
		Claimable(brokers []string) []string
	}
	claimed  deliverer
	timing   txn.Timing
	log      *slog.Logger
	warnings rate.Sometimes // that the database does not answer, or has no tables
}

// deliverDue claims and delivers rows until none is due.
func (r *resolver) deliverDue(ctx context.Context) {
	for ctx.Err() == nil {
		brokers := r.evidence.Claimable(r.brokers.Brokers())
		if len(brokers) == 0 {
			return
		}
		claims, err := r.claim(ctx, brokers)
		if err != nil {
			r.warnings.Do(func() {
				r.log.WarnContext(ctx, "pending deliveries cannot be looked for; it is tried again all the time", "error", err)
			})
			return
		}
		var g errgroup.Group
		g.SetLimit(parallel)
		for _, c := range r.claimed.RerouteRetired(context.WithoutCancel(ctx), claims, "resolver") {
			g.Go(func() error {
				r.claimed.Deliver(context.WithoutCancel(ctx), c, "resolver")
				return nil
			})
		}
		_ = g.Wait()
		if len(claims) < claimLimit {
			return
		}
	}
}

func (r *resolver) claim(ctx context.Context, brokers []string) ([]txn.Claim, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.CallWithin)
	defer cancel()
	return r.store.ClaimDue(ctx, brokers, claimLimit)
}

package http

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Overload refuses requests for which the service has no room, before their
// body is read. The zero value refuses nothing.
type Overload struct {
	Keys *access.Limiter // the limits of each key; nil: keys have none
	// Transactions and Messages return an error if the service cannot take
	// another transaction, or another request to send messages.
	Transactions, Messages func() error
}

// routeLimits says which limits apply to a route. The zero value is for routes that
// only read.
type routeLimits struct {
	use           access.Use
	checkOverload func() error // returns an error if the service is overloaded; nil: no such check
}

// firstOrZero returns the optional limits of guard.handle, or the zero value.
func firstOrZero(limits []routeLimits) (route routeLimits) {
	if len(limits) > 0 {
		route = limits[0]
	}
	return route
}

// checkKeyLimits counts a request against the limits of its key. If the request
// exceeds one, it returns the error, possibly after a pause (see
// refusalDelayer).
func (g *guard) checkKeyLimits(ctx context.Context, p *access.Principal, limits []routeLimits) (end func(), err error) {
	if g.Overload.Keys == nil {
		return func() {}, nil
	}

	end, err = g.Overload.Keys.Begin(p, firstOrZero(limits).use)
	if exceeded, ok := errors.AsType[*access.Exceeded](err); ok {
		reason := "key_in_flight"
		if exceeded.Rate {
			reason = "key_rate"
		}

		g.keyRefusals.WithLabelValues(reason).Inc()
		g.delayer.delay(ctx)

		return nil, &txn.Error{
			Code:       txn.CodeKeyOverloaded,
			Detail:     exceeded.Error(),
			RetryAfter: max(exceeded.RetryAfter, txn.RetrySoon),
		}
	}

	return end, nil
}

// admit returns an error if the service has no room for a request, possibly
// after a pause (see refusalDelayer).
func (g *guard) admit(ctx context.Context, limits []routeLimits) error {
	route := firstOrZero(limits)
	if route.checkOverload == nil {
		return nil
	}

	if err := route.checkOverload(); err != nil {
		g.delayer.delay(ctx)
		return err
	}

	g.delayer.countAccepted()
	return nil
}

func newKeyRefusalCounter(reg prometheus.Registerer) *prometheus.CounterVec {
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "txsvc_key_refused_total",
		Help: "Requests refused by a limit of their API key: key_rate, key_in_flight.",
	}, []string{"reason"})
	for _, reason := range []string{"key_rate", "key_in_flight"} {
		refused.WithLabelValues(reason)
	}

	reg.MustRegister(refused)
	return refused
}

// refusalLog counts the requests that were refused as overloaded. It logs one
// record a second for all of them, because a record for each would cost more
// than the refusal.
type refusalLog struct {
	count    atomic.Int64
	throttle rate.Sometimes
}

// add counts a refused request. If the last record is at least a second old,
// it writes one for all requests since then.
func (f *refusalLog) add(ctx context.Context, log *slog.Logger, status int) {
	f.count.Add(1)

	due := false
	f.throttle.Do(func() { due = true }) // Do holds a lock, and a slow log must not hold up other refusals
	if due {
		log.WarnContext(context.WithoutCancel(ctx), "requests refused as overloaded",
			"count", f.count.Swap(0), "status", status)
	}
}

// isOverloadRefusal reports whether a request was refused only because of too
// much load.
func isOverloadRefusal(err error, status int) bool {
	code := txn.CodeOf(err)
	hasOverloadStatus := status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable

	return hasOverloadStatus && code == txn.CodeOverloaded || code == txn.CodeKeyOverloaded
}

const (
	// The delay of a refusal is random between these bounds, so that the clients
	// do not all come back together.
	minRefusalDelay = 750 * time.Millisecond
	maxRefusalDelay = time.Second

	// refusalCost is the number of accepted requests that pay for one refusal.
	refusalCost = 4
	// maxUndelayedDebt lets a thousand refusals be answered at once, even if no
	// request was accepted in between.
	maxUndelayedDebt = 1000 * refusalCost
	// maxDebt lets the delays end soon after an overload, however long it was.
	maxDebt = maxUndelayedDebt + 25*refusalCost
)

// refusalDelayer delays answers to refused requests, to slow down clients that
// repeat a request at once and ignore Retry-After. They would otherwise use up
// the processor time that other requests need. It answers at once while there
// are refusalCost accepted requests for each refusal. Delayed refusals count too,
// because they cost as much. The limit of connections also limits the delayed
// answers. The zero value is ready to use.
type refusalDelayer struct {
	debt atomic.Int64 // each refusal adds refusalCost, and each accepted request pays off 1
}

// countAccepted counts an accepted request.
func (h *refusalDelayer) countAccepted() {
	if h.debt.Load() > 0 {
		h.debt.Add(-1)
	}
}

// delay returns when the refusal may be answered, or when ctx ends.
func (h *refusalDelayer) delay(ctx context.Context) {
	debt := h.debt.Add(refusalCost)
	if debt <= maxUndelayedDebt {
		return
	}

	if debt > maxDebt {
		h.debt.Add(-refusalCost)
	}
	pause.For(ctx, minRefusalDelay+rand.N(maxRefusalDelay-minRefusalDelay))
}

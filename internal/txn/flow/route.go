package flow

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// route picks the queue. A request that can go on without a half message may
// also get a queue that is not writable now, from the last known list.
func (s *Service) route(ctx context.Context, r *submission) (route txn.Route, writable bool, err error) {
	r.routing = lazyDeadline{parent: ctx, at: endBefore(s.config.Timing.ReplyTimeout, r.deadlines.route())}
	defer r.routing.cancel()

	kind := r.Kind
	in := selectorInput(&r.Request)
	route, err = s.routing.Route(&r.routing, kind.Destination, in)
	if err == nil {
		return route, true, nil
	}

	mayUseOutbox := kind.Fallback == txn.FallbackOutbox || kind.Via == txn.ViaOutbox
	if !mayUseOutbox || txn.CodeOf(err) != txn.CodeBrokerUnavailable {
		return route, false, txn.WithNote(err, nothingChanged)
	}

	knownCtx, cancelKnown := withTimeoutBefore(ctx, s.config.Timing.AcceptedQueryTimeout, r.deadlines.route())
	defer cancelKnown()

	if known, knownErr := s.routing.RouteKnown(knownCtx, kind.Destination, in); knownErr == nil {
		return known, false, nil
	}
	return route, false, txn.WithNote(err, nothingChanged)
}

func selectorInput(r *txn.Request) txn.SelectorInput {
	return txn.SelectorInput{ShardKey: r.ShardKey, Arg: r.SelectorArg, Payload: r.Payload, Header: r.Header}
}

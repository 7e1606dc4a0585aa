package courier

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// This file keeps a lagging broker from delaying the messages of the others. Each broker
// gets its part of a batch, and the caller goes on when only lagging brokers are left.

// lagCheckInterval is the pause between two checks whether a broker has begun to lag.
const lagCheckInterval = 10 * time.Millisecond

// LaggingBrokers returns the brokers for which the messages of other brokers do not
// wait: those that are distant or worse, unless no other broker does better.
func (d *Courier) LaggingBrokers() (lagging []string) {
	brokers := slices.DeleteFunc(slices.Clone(d.broker.Brokers()), func(name string) bool {
		return !txn.IsRealBroker(name)
	})
	states := make([]health.State, len(brokers))
	best := health.Silent
	for i, broker := range brokers {
		states[i] = d.health.State(broker)
		best = min(best, states[i])
	}

	for i, state := range states {
		if state >= health.Distant && state > best {
			lagging = append(lagging, brokers[i])
		}
	}

	return lagging
}

// brokerPart is the work for one broker. Its result is set when done is closed.
type brokerPart[R any] struct {
	claims []txn.Claim
	result R
	done   chan struct{}
}

// startParts calls work with the claims of each broker, at the same time. brokers has
// the broker of each claim.
func startParts[R any](claims []txn.Claim, brokers []string, work func([]txn.Claim) R) map[string]*brokerPart[R] {
	parts := make(map[string]*brokerPart[R])
	for i, broker := range brokers {
		if parts[broker] == nil {
			parts[broker] = &brokerPart[R]{done: make(chan struct{})}
		}
		parts[broker].claims = append(parts[broker].claims, claims[i])
	}

	for _, part := range parts {
		go func() {
			defer close(part.done)
			part.result = work(part.claims)
		}()
	}

	return parts
}

// awaitParts waits until the parts have ended, except those of lagging brokers, which
// it returns.
func awaitParts[R any](d *Courier, parts map[string]*brokerPart[R]) (late map[string]*brokerPart[R]) {
	late = maps.Clone(parts)
	check := time.NewTicker(lagCheckInterval)
	defer check.Stop()

	for {
		maps.DeleteFunc(late, func(_ string, part *brokerPart[R]) bool { return part.hasEnded() })

		lagging := d.LaggingBrokers()
		brokers := slices.Sorted(maps.Keys(late))
		i := slices.IndexFunc(brokers, func(broker string) bool { return !slices.Contains(lagging, broker) })
		if i < 0 {
			return late
		}

		select {
		case <-late[brokers[i]].done:
		case <-check.C:
		}
	}
}

func (part *brokerPart[R]) hasEnded() bool {
	select {
	case <-part.done:
		return true
	default:
		return false
	}
}

// SendPromptly is like Send, but does not wait for lagging brokers. Their messages count
// as unconfirmed. late waits for their true outcomes, and is nil if there are none.
func (d *Courier) SendPromptly(ctx context.Context, claims []txn.Claim) (outcomes []Outcome, late func() []Outcome) {
	if len(d.broker.Brokers()) < 2 {
		return d.Send(ctx, claims), nil
	}

	brokers := make([]string, len(claims))
	for i := range claims {
		brokers[i] = claims[i].Message.Queue.Broker
	}
	parts := startParts(claims, brokers, func(own []txn.Claim) []Outcome { return d.Send(ctx, own) })
	lagging := awaitParts(d, parts)

	outcomes = make([]Outcome, len(claims))
	next := make(map[string]int) // by broker, the index in its part
	for i, broker := range brokers {
		if lagging[broker] != nil {
			outcomes[i] = Outcome{Claim: &claims[i], Result: Unconfirmed}
			continue
		}
		outcomes[i] = parts[broker].result[next[broker]]
		next[broker]++
	}

	if len(lagging) == 0 {
		return outcomes, nil
	}
	return outcomes, func() (rest []Outcome) {
		for _, broker := range slices.Sorted(maps.Keys(lagging)) {
			<-lagging[broker].done
			rest = append(rest, lagging[broker].result...)
		}
		return rest
	}
}

// StoreLate stores late outcomes of SendPromptly in the messages' rows. The rows of unsent
// messages become due, and their next holder deals with a refusal or a removed queue.
func (d *Courier) StoreLate(ctx context.Context, outcomes []Outcome) {
	var unsent []Outcome
	for _, o := range outcomes {
		switch o.Result {
		case Sent:
			d.store.MarkDelivered(o.Message.TxID, o.confirmedAt, o.Ordered)
		case Unsent, Refused, Misrouted:
			unsent = append(unsent, o)
		case Found, Postponed, Unconfirmed: // the row keeps its lease
		}
	}

	d.giveBackUnsent(ctx, unsent)
	d.FlushMarks(ctx)
}

// LateDelivery is a delivery to a lagging broker that has not ended yet.
type LateDelivery struct {
	Broker string
	Done   <-chan struct{}
}

// DeliverPromptly is like Deliver, but does not wait for the keys whose heads go to
// lagging brokers. visible lacks the messages of those keys.
func (d *Courier) DeliverPromptly(
	ctx context.Context, claims []txn.Claim,
) (visible map[string]bool, late []LateDelivery) {
	if len(d.broker.Brokers()) < 2 {
		return d.Deliver(ctx, claims), nil
	}

	brokers := make([]string, 0, len(claims))
	for _, rows := range SplitByKey(claims) {
		for range rows {
			brokers = append(brokers, rows[0].Message.Queue.Broker)
		}
	}
	parts := startParts(claims, brokers, func(own []txn.Claim) map[string]bool { return d.Deliver(ctx, own) })
	lagging := awaitParts(d, parts)

	visible = make(map[string]bool, len(claims))
	for _, broker := range slices.Sorted(maps.Keys(parts)) {
		if lagging[broker] != nil {
			late = append(late, LateDelivery{Broker: broker, Done: lagging[broker].done})
		} else {
			maps.Copy(visible, parts[broker].result)
		}
	}

	return visible, late
}

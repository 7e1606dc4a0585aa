package courier

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file keeps a slow broker from delaying the messages of the others. Each broker
// gets its part of a batch, and the caller goes on when only slow brokers are left.

// slowCheckInterval is the pause between two checks whether a broker has become slow.
const slowCheckInterval = 10 * time.Millisecond

// SlowBrokers returns the brokers that answer much later than another one.
func (d *Courier) SlowBrokers() []string { return d.pace.slow() }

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

// awaitParts waits until the parts have ended, except those of slow brokers, which
// it returns.
func awaitParts[R any](p *pace, parts map[string]*brokerPart[R]) (late map[string]*brokerPart[R]) {
	late = maps.Clone(parts)
	check := time.NewTicker(slowCheckInterval)
	defer check.Stop()

	for {
		maps.DeleteFunc(late, func(_ string, part *brokerPart[R]) bool { return part.hasEnded() })

		slow := p.slow()
		brokers := slices.Sorted(maps.Keys(late))
		i := slices.IndexFunc(brokers, func(broker string) bool { return !slices.Contains(slow, broker) })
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

// SendPromptly is like Send, but does not wait for slow brokers. Their messages count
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
	slow := awaitParts(d.pace, parts)

	outcomes = make([]Outcome, len(claims))
	next := make(map[string]int) // by broker, the index in its part
	for i, broker := range brokers {
		if slow[broker] != nil {
			outcomes[i] = Outcome{Claim: &claims[i], Fate: Unconfirmed}
			continue
		}
		outcomes[i] = parts[broker].result[next[broker]]
		next[broker]++
	}

	if len(slow) == 0 {
		return outcomes, nil
	}
	return outcomes, func() (rest []Outcome) {
		for _, broker := range slices.Sorted(maps.Keys(slow)) {
			<-slow[broker].done
			rest = append(rest, slow[broker].result...)
		}
		return rest
	}
}

// Settle stores late outcomes of SendPromptly in the messages' rows. The rows of unsent
// messages become due, and their next holder deals with a refusal or a removed queue.
func (d *Courier) Settle(ctx context.Context, outcomes []Outcome) {
	var unsent []Outcome
	for _, o := range outcomes {
		switch o.Fate {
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

// LateDelivery is a delivery to a slow broker that has not ended yet.
type LateDelivery struct {
	Broker string
	Done   <-chan struct{}
}

// DeliverPromptly is like Deliver, but does not wait for the lines whose heads go to
// slow brokers. visible lacks the messages of those lines.
func (d *Courier) DeliverPromptly(
	ctx context.Context, claims []txn.Claim,
) (visible map[string]bool, late []LateDelivery) {
	if len(d.broker.Brokers()) < 2 {
		return d.Deliver(ctx, claims), nil
	}

	brokers := make([]string, 0, len(claims))
	for _, line := range SplitByLine(claims) {
		for range line {
			brokers = append(brokers, line[0].Message.Queue.Broker)
		}
	}
	parts := startParts(claims, brokers, func(own []txn.Claim) map[string]bool { return d.Deliver(ctx, own) })
	slow := awaitParts(d.pace, parts)

	visible = make(map[string]bool, len(claims))
	for _, broker := range slices.Sorted(maps.Keys(parts)) {
		if slow[broker] != nil {
			late = append(late, LateDelivery{Broker: broker, Done: slow[broker].done})
		} else {
			maps.Copy(visible, parts[broker].result)
		}
	}

	return visible, late
}

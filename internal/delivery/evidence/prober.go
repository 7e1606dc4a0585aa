package evidence

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Broker answers probes.
type Broker interface {
	// Brokers returns the names of all known masters.
	Brokers() []string
	// Probe returns when the broker has answered a request that was sent after
	// the call began.
	Probe(ctx context.Context, broker string) error
}

// Index stores index probes and shows how far they have come.
type Index interface {
	// NewUniqKey returns a fresh UNIQ_KEY.
	NewUniqKey() string
	// SendHalf stores a half message; see txn.Broker.
	SendHalf(ctx context.Context, m txn.Message) (txn.Half, error)
	// Reach reports whether the broker has added a half message from its commit
	// log to its queue and its index, even after the half message was ended. If
	// the broker answers without this information, the error has
	// txn.ReasonWithheld.
	Reach(ctx context.Context, h txn.Half) (txn.Reach, error)
}

// Prober collects evidence. Call Probe and FollowIndexes every
// Timing.ProbeInterval; both may run at the same time.
type Prober struct {
	evidence *Evidence
	broker   Broker
	index    Index
	rollback func(ctx context.Context, h txn.Half)
	log      *slog.Logger
}

// NewProber returns a Prober that fills the evidence. It calls rollback for
// each index probe.
func NewProber(
	e *Evidence, broker Broker, index Index, rollback func(context.Context, txn.Half), log *slog.Logger,
) *Prober {
	return &Prober{evidence: e, broker: broker, index: index, rollback: rollback, log: log}
}

// Probe asks all brokers for a sign of life, and waits until the next probe is due.
func (p *Prober) Probe(ctx context.Context) { p.ProbeWithin(ctx, p.evidence.timing.ProbeInterval) }

// ProbeWithin is Probe with another timeout. A longer one also gets evidence from a
// slow broker, but a silent broker then makes Evidence.Answers false for all others.
func (p *Prober) ProbeWithin(ctx context.Context, timeout time.Duration) {
	p.eachBroker(ctx, timeout, func(ctx context.Context, broker string) {
		p.evidence.noteProbing(broker)

		sent := time.Now()
		if err := p.broker.Probe(ctx, broker); err == nil {
			p.evidence.addProbe(broker, sent, time.Now())
		}
	})
}

// eachBroker calls do for all brokers at the same time, so that a silent broker
// does not delay the others. It waits for all calls, which end after the limit.
func (p *Prober) eachBroker(ctx context.Context, limit time.Duration, do func(ctx context.Context, broker string)) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	var all sync.WaitGroup
	for _, broker := range p.broker.Brokers() {
		all.Go(func() { do(ctx, broker) })
	}
	all.Wait()
}

// FollowIndexes looks for the index probes sent so far, and sends a new one to
// each broker for which evidence is wanted.
func (p *Prober) FollowIndexes(ctx context.Context) {
	p.eachBroker(ctx, p.evidence.timing.CallTimeout, func(ctx context.Context, broker string) {
		err := p.followIndex(ctx, broker)

		reason := txn.ReasonOf(err)
		switch {
		case reason == txn.ReasonNoQueue, reason == txn.ReasonWithheld:
			if p.evidence.setSource(broker, byTime) {
				p.log.WarnContext(ctx, "failed to probe the broker's index; unconfirmed messages wait longer",
					"broker", broker, "waits", p.evidence.timing.AssumedIndexLag.String(), "error", err)
			}
		case err != nil:
			p.log.DebugContext(ctx, "failed to probe the broker's index", "broker", broker, "error", err)
		case p.evidence.indexIsSilent(broker) && p.evidence.setSource(broker, byQueue):
			p.log.WarnContext(ctx, "the broker's index lacks messages that are in its queues; "+
				"reading the queues instead",
				"broker", broker)
		}
	})
}

func (p *Prober) followIndex(ctx context.Context, broker string) error {
	if err := p.findIndexProbes(ctx, broker); err != nil {
		return err
	}

	topic, ok := p.evidence.wantsIndexProbe(broker)
	if !ok {
		return nil
	}

	before := time.Now()
	half, err := p.index.SendHalf(ctx, txn.Message{
		Topic:   topic,
		Queue:   txn.Queue{Broker: broker},
		Kind:    txn.ProbeKind,
		UniqKey: p.index.NewUniqKey(),
		Body:    []byte("{}"),
	})
	if err != nil {
		return err
	}

	p.evidence.addIndexProbe(broker, indexProbe{before: before, half: half})
	p.rollback(ctx, half)

	return p.findIndexProbes(ctx, broker)
}

// findIndexProbes asks the broker whether the outstanding index probes are in
// their queue or in the index yet.
func (p *Prober) findIndexProbes(ctx context.Context, broker string) error {
	for _, probe := range p.evidence.openIndexProbes(broker) {
		reach, err := p.index.Reach(ctx, probe.half)
		if err != nil {
			return err
		}

		switch reach {
		case txn.ReachIndex:
			p.evidence.markIndexed(broker, probe)
		case txn.ReachQueue:
			p.evidence.markQueued(broker, probe)
		case txn.ReachNothing:
		}
	}

	return nil
}

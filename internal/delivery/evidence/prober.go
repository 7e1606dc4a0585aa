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

// Health is told about each probe; see health.Board.
type Health interface {
	BeginProbe(broker string) (end func(answered bool))
}

// Prober collects evidence. Call Probe and FollowIndexes every
// Timing.ProbeInterval, and Wait at the end. Both return at once and work in the
// background, so that no broker delays the evidence of another one.
type Prober struct {
	evidence *Evidence
	health   Health
	broker   Broker
	index    Index
	rollback func(ctx context.Context, h txn.Half)
	log      *slog.Logger

	running   sync.WaitGroup
	following sync.Map // has the brokers whose indexes are being followed right now
}

// NewProber returns a Prober that fills the evidence. It calls rollback for
// each index probe.
func NewProber(
	e *Evidence, health Health, broker Broker, index Index, rollback func(context.Context, txn.Half), log *slog.Logger,
) *Prober {
	return &Prober{evidence: e, health: health, broker: broker, index: index, rollback: rollback, log: log}
}

// Wait returns when the work in the background has ended. Call it after the last
// call of Probe and FollowIndexes.
func (p *Prober) Wait() { p.running.Wait() }

// Probe asks all brokers for a sign of life. A probe may outlast the next ones,
// so a broker that needs seconds still gives an answer in each interval.
func (p *Prober) Probe(ctx context.Context) {
	for _, broker := range p.broker.Brokers() {
		p.running.Go(func() { p.probe(ctx, broker) })
	}
}

func (p *Prober) probe(ctx context.Context, broker string) {
	ctx, cancel := context.WithTimeout(ctx, p.evidence.timing.CallTimeout)
	defer cancel()

	end := p.health.BeginProbe(broker)
	sent := time.Now()
	err := p.broker.Probe(ctx, broker)
	end(err == nil)

	if err == nil {
		p.evidence.addProbe(broker, sent, time.Now())
	}
}

// FollowIndexes looks for the index probes sent so far, and sends a new one to
// each broker for which evidence is wanted. It skips a broker that is still busy
// with the last call.
func (p *Prober) FollowIndexes(ctx context.Context) {
	for _, broker := range p.broker.Brokers() {
		if _, isBusy := p.following.LoadOrStore(broker, true); isBusy {
			continue
		}

		p.running.Go(func() {
			defer p.following.Delete(broker)
			p.updateSource(ctx, broker, p.followIndex(ctx, broker))
		})
	}
}

// updateSource switches to another source if the index probes show that the
// broker's index is of no use. err is the result of followIndex.
func (p *Prober) updateSource(ctx context.Context, broker string, err error) {
	switch reason := txn.ReasonOf(err); {
	case reason == txn.ReasonNoQueue, reason == txn.ReasonWithheld:
		if p.evidence.setSource(broker, byTime) {
			p.log.WarnContext(ctx, "failed to probe the broker's index; unconfirmed messages wait longer",
				"broker", broker, "waits", p.evidence.timing.AssumedIndexLag.String(), "error", err)
		}
	case err != nil:
		p.log.DebugContext(ctx, "failed to probe the broker's index", "broker", broker, "error", err)
	case p.evidence.indexIsSilent(broker) && p.evidence.setSource(broker, byQueue):
		p.log.WarnContext(ctx, "the broker's index lacks messages that are in its queues; reading the queues instead",
			"broker", broker)
	}
}

// followIndex gives each of its steps a timeout of its own. With one for all, a
// slow broker would never get to the last step.
func (p *Prober) followIndex(ctx context.Context, broker string) error {
	if err := p.findIndexProbes(ctx, broker); err != nil {
		return err
	}

	topic, ok := p.evidence.wantsIndexProbe(broker)
	if !ok {
		return nil
	}

	if err := p.sendIndexProbe(ctx, broker, topic); err != nil {
		return err
	}

	return p.findIndexProbes(ctx, broker)
}

func (p *Prober) sendIndexProbe(ctx context.Context, broker, topic string) error {
	sending, cancelSend := context.WithTimeout(ctx, p.evidence.timing.SendTimeout)
	defer cancelSend()

	before := time.Now()
	half, err := p.index.SendHalf(sending, txn.Message{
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

	ending, cancelEnd := context.WithTimeout(ctx, p.evidence.timing.CallTimeout)
	defer cancelEnd()
	p.rollback(ending, half)

	return nil
}

// findIndexProbes asks the broker whether the outstanding index probes are in
// their queue or in the index yet.
func (p *Prober) findIndexProbes(ctx context.Context, broker string) error {
	for _, probe := range p.evidence.openIndexProbes(broker) {
		asking, cancel := context.WithTimeout(ctx, p.evidence.timing.CallTimeout)
		reach, err := p.index.Reach(asking, probe.half)
		cancel()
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

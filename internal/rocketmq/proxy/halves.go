package proxy

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file serves TRANSACTION topics, which take only half messages. The
// outbox stays in charge: a message is sent after its transaction has
// committed, and its half message is committed at once. A commit can get lost
// behind the proxy, so the client also listens for check-backs.

const (
	// registerInterval is the time between two registrations as a producer, and
	// the time in which the proxy has to answer one. RocketMQ's own clients send
	// their heartbeats as often.
	registerInterval = 10 * time.Second
	// maxCheckbacks is the number of check-backs that are answered at the
	// same time.
	maxCheckbacks = 16
)

// bornHostPrefix marks the half messages of this file. Unlike a property, a
// born host is not copied when a consumer sends a message on. Checkers of other
// producers rely on it; see docs/managed.md.
const bornHostPrefix = "txsvc@"

// probeBornHost lacks that prefix, because nobody may commit a probe.
const probeBornHost = "txsvc-probe"

var bornHost = sync.OnceValue(func() string {
	host, _ := os.Hostname() // the name is only for people
	return bornHostPrefix + host
})

// endSent commits a half message that was just stored, or rolls a probe back. After an
// error, a message may still become visible, through this request or through a check-back.
func (p *Client) endSent(ctx context.Context, m *txn.Message, transactionID string) error {
	h := wire.Half{Topic: m.Topic, UniqKey: m.UniqKey, TransactionID: transactionID}
	if m.IsProbe() {
		return p.remote.End(ctx, h, wire.Rollback)
	}

	return p.commit(ctx, h)
}

func (p *Client) commit(ctx context.Context, h wire.Half) error {
	err := p.remote.End(ctx, h, wire.Commit)
	p.recordAnswer(err)
	if err == nil {
		return nil
	}

	reason := txn.ReasonSilent
	if _, answered := errors.AsType[*wire.StatusError](err); answered {
		reason = txn.ReasonFailed
	}

	return &txn.SendError{
		Outcome: txn.MaybeSent,
		Reason:  reason,
		Detail:  "the broker has stored the half message, but the proxy did not take its commit",
		Cause:   err,
	}
}

// End implements txn.Broker. It ends a half message that a check-back has
// asked about. It reports any other half message as gone, so that the service
// sends the stored body. Such a half message dates from when the service
// reached the brokers directly.
func (p *Client) End(ctx context.Context, h txn.Half, d txn.Decision, _ time.Time) error {
	if !h.FromCheck {
		return rocketmq.HalfGoneError(errors.New("a proxy cannot end a half message that it has not stored"))
	}

	asked := wire.Half{Topic: h.Topic, UniqKey: h.UniqKey, TransactionID: h.TransactionID, FromCheck: true}
	if d != txn.DecisionCommit {
		return rocketmq.QueryError(p.remote.End(ctx, asked, wire.Rollback), "rolling a half message back")
	}

	return p.commit(ctx, asked)
}

// transactionTopics returns the known topics of the type TRANSACTION, sorted.
func (p *Client) transactionTopics() (topics []string) {
	p.mu.RLock()
	defer p.mu.RUnlock()

	for topic, route := range p.routes {
		if route.topicType() == txn.TopicTransaction {
			topics = append(topics, topic)
		}
	}

	slices.Sort(topics)
	return topics
}

// listen passes check-backs to the handler until the telemetry stream fails. It
// returns at once if no topic takes half messages.
func (p *Client) listen(ctx context.Context, handle rocketmq.CheckbackHandler) {
	if len(p.transactionTopics()) == 0 {
		p.setListenErr(ctx, nil)
		return
	}

	var handlers errgroup.Group
	handlers.SetLimit(maxCheckbacks)
	defer func() { _ = handlers.Wait() }()

	err := p.receiveCheckbacks(ctx, func(cb *wire.Checkback) {
		handlers.Go(func() error {
			m, h := fromCheckback(cb)
			handle(ctx, m, h)
			return nil
		})
	})
	if ctx.Err() == nil {
		p.setListenErr(ctx, err)
	}
}

var errSilentStream = errors.New("the proxy does not answer on the telemetry stream")

// receiveCheckbacks runs one telemetry stream, and returns why it has ended.
func (p *Client) receiveCheckbacks(ctx context.Context, pass func(*wire.Checkback)) error {
	var registrar sync.WaitGroup
	defer registrar.Wait()

	streamCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	telemetry, err := p.remote.OpenTelemetry(streamCtx)
	if err != nil {
		return err
	}

	// The watchdog also ends a stream that a balancer has dropped without a word.
	var heard atomic.Bool
	registrar.Go(func() {
		for {
			_ = telemetry.Register(p.transactionTopics(), p.timing.SendTimeout) // Receive reports a broken stream
			if !pause.For(streamCtx, registerInterval) || !heard.Swap(false) {
				cancel(errSilentStream)
				return
			}
		}
	})

	for {
		cb, err := telemetry.Receive()
		if err != nil {
			return errors.Join(err, context.Cause(streamCtx))
		}

		heard.Store(true)
		p.recordHeard()
		if cb != nil {
			pass(cb)
		}
	}
}

// recordHeard stores that the telemetry stream works.
func (p *Client) recordHeard() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.hasHeard() {
		p.heardSince = time.Now()
	}
	p.heardAt = time.Now()
	p.listenErr = nil
}

// hasHeard reports whether the proxy has answered one of the last two registrations. The
// caller holds mu.
func (p *Client) hasHeard() bool { return time.Since(p.heardAt) < 2*registerInterval }

// MissedCheckbacks implements repair.Proxy.
func (p *Client) MissedCheckbacks() (until time.Time, isListening bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()

	// A topic without an answer or a type may turn out to be a TRANSACTION topic.
	lacksAnswer := slices.ContainsFunc(p.topics, func(topic string) bool { return !p.answered[topic] })
	var hasHalves, lacksType bool
	for _, route := range p.routes {
		hasHalves = hasHalves || route.topicType() == txn.TopicTransaction
		lacksType = lacksType || route.Accepts(wire.TypeUnspecified)
	}

	switch {
	case !hasHalves:
		return time.Time{}, !lacksAnswer && !lacksType
	case p.hasHeard() && !lacksAnswer:
		return p.heardSince, true
	default:
		return time.Now(), false
	}
}

// setListenErr stores why no check-backs arrive, or nil. It logs the first
// failure of a series.
func (p *Client) setListenErr(ctx context.Context, err error) {
	p.mu.Lock()
	isNew := err != nil && p.listenErr == nil
	p.listenErr = err
	p.mu.Unlock()

	if isNew {
		p.log.WarnContext(ctx, "failed to listen for the proxy's check-backs; retrying", "error", err)
	}
}

// fromCheckback returns the ids of the message that a check-back is
// about, and its half message.
func fromCheckback(cb *wire.Checkback) (txn.Message, txn.Half) {
	m := txn.Message{
		UniqKey:     cb.UniqKey,
		Topic:       cb.Topic,
		TxID:        cb.Properties[rocketmq.PropTxID],
		Kind:        cb.Properties[rocketmq.PropTxKind],
		Traceparent: cb.Properties[rocketmq.PropTraceparent],
	}
	h := txn.Half{
		UniqKey:       cb.UniqKey,
		Topic:         cb.Topic,
		TransactionID: cb.TransactionID,
		FromCheck:     true,
		FromOutbox:    strings.HasPrefix(cb.BornHost, bornHostPrefix),
	}

	return m, h
}

package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/util/flight"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Client reaches a cluster through a RocketMQ 5 proxy. It is safe for
// concurrent use.
type Client struct {
	remote      *wire.Client
	log         *slog.Logger
	timing      txn.Timing
	health      *health.Board
	loops       sync.WaitGroup
	stop        context.CancelFunc
	inflight    flight.Calls[struct{}] // merges concurrent route queries for one topic
	oneWaySlots chan struct{}          // has an element for each one-way message under way
	receipts    receiptBook

	mu        sync.RWMutex
	topics    []string                       // whose routes are refreshed
	accepted  func(topic string) []txn.Queue // see SetAcceptedQueues
	routes    map[string]*knownRoute         // by topic
	answered  map[string]bool                // the topics whose route query has had an answer, even "not found"
	lastErr   error                          // the error of the last request to the proxy; nil: it answered
	listenErr error                          // why the telemetry stream has ended; nil: it works, or no topic needs it

	// The telemetry stream has answered without a long gap from heardSince to heardAt.
	heardSince, heardAt time.Time

	// topicCounts has the number of routes that list each broker. Each message asks
	// for the brokers, and must not pay for all topics.
	topicCounts map[string]int
}

// maxOneWay limits the number of one-way messages under way.
const maxOneWay = 1024

// New returns a client that works through the proxy. Call Start to load
// the routes.
func New(remote *wire.Client, timing txn.Timing, log *slog.Logger) *Client {
	return &Client{
		remote:      remote,
		log:         log,
		timing:      timing,
		stop:        func() {},
		oneWaySlots: make(chan struct{}, maxOneWay),
		accepted:    func(string) []txn.Queue { return nil },
		health:      health.NewBoard(timing),
		routes:      make(map[string]*knownRoute),
		answered:    make(map[string]bool),
		topicCounts: make(map[string]int),
	}
}

// Start loads the routes of the topics, and refreshes them until Close. The
// handler gets the check-backs of TRANSACTION topics. Without a handler, the
// client does not join their producer groups.
func (p *Client) Start(ctx context.Context, topics []string, handle rocketmq.CheckbackHandler) error {
	p.Follow(ctx, topics)

	following, stop := context.WithCancel(context.WithoutCancel(ctx))
	p.stop = stop
	p.loops.Go(func() { pause.Later(following, refreshInterval, p.refreshAll) })
	if handle != nil {
		listen := func(ctx context.Context) { p.listen(ctx, handle) }
		p.loops.Go(func() { pause.Every(following, refreshInterval, nil, listen) })
	}

	return nil
}

// Follow replaces the topics of Start, and loads the routes that are not known yet.
func (p *Client) Follow(ctx context.Context, topics []string) {
	p.mu.Lock()
	p.topics = topics
	p.mu.Unlock()

	rocketmq.LoadEachRoute(ctx, topics, p.log, func(topic string) error {
		_, err := p.loadRoute(ctx, topic)
		return err
	})
}

// Close ends the connection.
func (p *Client) Close(context.Context) error {
	p.stop()
	p.loops.Wait()
	return p.remote.Close()
}

// Health returns the board on which the client suspends brokers that are down.
func (p *Client) Health() *health.Board { return p.health }

// NewUniqKey returns a fresh UNIQ_KEY; see txn.Broker.
func (*Client) NewUniqKey() string { return remoting.UniqKey() }

// Probe asks the proxy for a sign of life; see delivery.Broker. It does not
// test the broker: only a failed send shows that a broker is down.
func (p *Client) Probe(ctx context.Context, _ string) error {
	err := p.remote.Ping(ctx)
	p.recordAnswer(err)
	return rocketmq.QueryError(err, "pinging the proxy")
}

// recordAnswer remembers whether the proxy has answered.
func (p *Client) recordAnswer(err error) {
	if _, answered := errors.AsType[*wire.StatusError](err); answered {
		err = nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastErr = err
}

// Misconfigured returns nil. Only [rocketmq.Client] can mistake another server
// for a name server.
func (*Client) Misconfigured() error { return nil }

// Check checks the proxy and the topics.
func (p *Client) Check(ctx context.Context, topics []string) []rocketmq.Check {
	p.mu.RLock()
	lastErr := p.lastErr
	listenErr := p.listenErr
	p.mu.RUnlock()
	checks := []rocketmq.Check{{Name: "proxy", Err: lastErr}}

	if lastErr == nil && listenErr != nil {
		checks = append(checks, rocketmq.Check{
			Name:     "checkbacks",
			Degrades: true,
			Detail: "the proxy passes no check-backs on, so a lost commit in a TRANSACTION topic " +
				"would lose its message; the log has the error",
		})
	}

	for _, broker := range p.Brokers() {
		if p.isDown(broker) {
			checks = append(checks, rocketmq.Check{
				Name:     "broker:" + broker,
				Degrades: true,
				Detail:   "the proxy recently failed to connect to the broker, so the broker's messages wait",
			})
		}
	}

	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		queues, err := p.Queues(ctx, topic)
		check := rocketmq.Check{Name: "topic:" + topic, Err: err, Detail: fmt.Sprintf("%d queues", len(queues))}
		if txn.IsAnyQueue(queues) {
			check.Detail = txn.AnyRoute.Reason
		}
		checks = append(checks, check)
	}

	return checks
}

// SendHalf implements txn.Broker, and always fails. A proxy confirms a commit
// before the broker has executed it, so every kind uses the outbox.
func (*Client) SendHalf(context.Context, txn.Message) (txn.Half, error) {
	return txn.Half{}, rocketmq.SettingsError(nil, "behind a proxy, no half message precedes its transaction")
}

// Held returns no half messages, because a proxy cannot list them.
func (p *Client) Held(context.Context) (held txn.HeldHalves) {
	for _, broker := range p.Brokers() {
		held.Brokers = append(held.Brokers, txn.HalfScan{
			Broker: broker,
			Detail: "behind a proxy, half messages cannot be read",
		})
	}

	return held
}

// Send implements delivery.Broker.
func (p *Client) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	return p.SendBatch(ctx, []*txn.Message{&m}, writeBefore)
}

var errTooLate = fmt.Errorf("%w: the deadline for sending has passed", remoting.ErrNotSent)

// SendBatch implements delivery.Broker. If a later message fails, the error
// says that the batch may be stored. It checks writeBefore only at the start of
// each message. That is enough, because the caller's ctx ends before its lease
// does.
func (p *Client) SendBatch(ctx context.Context, messages []*txn.Message, writeBefore time.Time) error {
	return p.sendAll(ctx, messages, func(m *txn.Message, group string) (receipt, error) {
		if !writeBefore.IsZero() && time.Now().After(writeBefore) {
			return receipt{}, &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Cause: errTooLate}
		}

		r, status, err := p.send(ctx, m, group)
		if err == nil && status != remoting.SendOK {
			return r, rocketmq.UnsafeStoreError(status, txn.MaybeSent)
		}

		return r, err
	})
}

// Publish implements messages.Broker. It returns the first status other than
// SEND_OK, if there is one.
func (p *Client) Publish(ctx context.Context, list []txn.Message) (txn.SendStatus, error) {
	worst := remoting.SendOK
	err := p.sendAll(ctx, rocketmq.Pointers(list), func(m *txn.Message, group string) (receipt, error) {
		r, status, err := p.send(ctx, m, group)
		worst = cmp.Or(worst, status)
		return r, err
	})
	if err != nil {
		return "", err
	}

	return txn.SendStatus(worst.String()), nil
}

// batchError changes the outcome of a batch's error to txn.MaybeSent if some of its
// messages are already stored.
func batchError(stored int, err error) error {
	e, ok := errors.AsType[*txn.SendError](err)
	if stored == 0 || !ok {
		return err
	}

	partial := *e
	partial.Outcome = txn.MaybeSent
	return &partial
}

// PublishOneWay implements messages.Broker.
func (p *Client) PublishOneWay(list []txn.Message) error {
	select {
	case p.oneWaySlots <- struct{}{}:
	default:
		return &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonBusy,
			Detail:  "too many messages are on their way to the proxy",
		}
	}

	p.loops.Go(func() {
		defer func() { <-p.oneWaySlots }()

		ctx, cancel := context.WithTimeout(context.Background(), p.timing.SendTimeout)
		defer cancel()

		if _, err := p.Publish(ctx, list); err != nil {
			p.log.DebugContext(ctx, "failed to send a one-way message", "topic", list[0].Topic, "error", err)
		}
	})

	return nil
}

// Size implements messages.Broker and delivery.Broker.
func (*Client) Size(m *txn.Message) int { return rocketmq.PlainSize(m) }

// send sends one message in the form that its topic takes.
func (p *Client) send(ctx context.Context, m *txn.Message, group string) (receipt, remoting.SendStatus, error) {
	message := wireMessage(m, p.messageType(m), group)
	isHalf := message.Type == wire.TypeTransaction
	if m.IsProbe() && !isHalf {
		return receipt{}, remoting.SendOK, rocketmq.SettingsError(nil, "topic %s no longer takes half messages", m.Topic)
	}

	r := p.receipts.expect(p.logOf(m, message.Type))
	stored, err := p.remote.Send(ctx, message)
	p.recordAnswer(err)
	r.offset = stored.Offset
	r.isProbe = m.IsProbe()

	switch status, storedUnsafely := unsafeStoreStatus(err); {
	case err == nil && isHalf:
		return r, remoting.SendOK, p.endSent(ctx, m, stored.TransactionID)
	case err == nil:
		return r, remoting.SendOK, nil
	case storedUnsafely && isHalf: // the proxy has no id for it, so only a check-back can commit it
		return receipt{}, status, rocketmq.UnsafeStoreError(status, txn.MaybeSent)
	case storedUnsafely:
		return receipt{}, status, nil
	}

	if brokerIsDown(err) && m.Queue != txn.AnyQueue {
		p.markDown(ctx, m)
	}

	return receipt{}, remoting.SendOK, sendError(m, err)
}

// messageType returns the type with which the message's topic takes it.
func (p *Client) messageType(m *txn.Message) wire.MessageType {
	switch {
	case !m.DeliverAt.IsZero():
		return wire.TypeDelay
	case m.Queue == txn.AnyQueue:
		return wire.TypeNormal
	case p.TopicType(m.Topic) == txn.TopicTransaction:
		return wire.TypeTransaction
	default:
		return wire.TypeFIFO
	}
}

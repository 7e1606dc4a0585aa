package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/util/flight"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Proxied reaches a cluster through a RocketMQ 5 proxy. Unlike [Client], it has
// no half messages, and cannot find out whether a message is visible. It is
// safe for concurrent use.
type Proxied struct {
	remote      *proxy.Client
	log         *slog.Logger
	timing      txn.Timing
	health      *health.Board
	loops       sync.WaitGroup
	stop        context.CancelFunc
	inflight    flight.Group[struct{}] // merges concurrent route queries for one topic
	oneWaySlots chan struct{}          // has an element for each one-way message under way

	mu       sync.RWMutex
	topics   []string                       // whose routes are refreshed
	accepted func(topic string) []txn.Queue // see SetAcceptedQueues
	routes   map[string]*proxiedRoute       // by topic
	lastErr  error                          // the error of the last request to the proxy; nil: it answered

	// topicCounts has the number of routes that list each broker. Each message asks
	// for the brokers, and must not pay for all topics.
	topicCounts map[string]int
}

// maxOneWay limits the number of one-way messages under way.
const maxOneWay = 1024

// NewProxied returns a client that works through the proxy. Call Start to load
// the routes.
func NewProxied(remote *proxy.Client, timing txn.Timing, log *slog.Logger) *Proxied {
	return &Proxied{
		remote:      remote,
		log:         log,
		timing:      timing,
		stop:        func() {},
		oneWaySlots: make(chan struct{}, maxOneWay),
		accepted:    func(string) []txn.Queue { return nil },
		health:      health.NewBoard(timing),
		routes:      make(map[string]*proxiedRoute),
		topicCounts: make(map[string]int),
	}
}

// Start loads the routes of the topics, and refreshes them until Close. It
// ignores the handler, because there are no check-backs.
func (p *Proxied) Start(ctx context.Context, topics []string, _ CheckbackHandler) error {
	p.Follow(ctx, topics)

	following, stop := context.WithCancel(context.WithoutCancel(ctx))
	p.stop = stop
	p.loops.Go(func() { pause.Later(following, proxiedRefreshInterval, p.refreshAll) })

	return nil
}

// Follow replaces the topics of Start, and loads the routes that are not known yet.
func (p *Proxied) Follow(ctx context.Context, topics []string) {
	p.mu.Lock()
	p.topics = topics
	p.mu.Unlock()

	loadEachRoute(ctx, topics, p.log, func(topic string) error {
		_, err := p.loadRoute(ctx, topic)
		return err
	})
}

// Close ends the connection.
func (p *Proxied) Close(context.Context) error {
	p.stop()
	p.loops.Wait()
	return p.remote.Close()
}

// Health returns the board on which the client suspends brokers that are down.
func (p *Proxied) Health() *health.Board { return p.health }

// NewUniqKey returns a fresh UNIQ_KEY; see txn.Broker.
func (*Proxied) NewUniqKey() string { return remoting.UniqKey() }

// Probe asks the proxy for a sign of life; see delivery.Broker. It does not
// test the broker: only a failed send shows that a broker is down.
func (p *Proxied) Probe(ctx context.Context, _ string) error {
	err := p.remote.Ping(ctx)
	p.recordAnswer(err)
	return queryError(err, "pinging the proxy")
}

// recordAnswer remembers whether the proxy has answered.
func (p *Proxied) recordAnswer(err error) {
	if _, answered := errors.AsType[*proxy.StatusError](err); answered {
		err = nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastErr = err
}

// Misconfigured returns nil. Only [Client] can mistake another server for a
// name server.
func (*Proxied) Misconfigured() error { return nil }

// Check checks the proxy and the topics.
func (p *Proxied) Check(ctx context.Context, topics []string) []Check {
	p.mu.RLock()
	lastErr := p.lastErr
	p.mu.RUnlock()
	checks := []Check{{Name: "proxy", Err: lastErr}}

	for _, broker := range p.Brokers() {
		if p.isDown(broker) {
			checks = append(checks, Check{
				Name:     "broker:" + broker,
				Degrades: true,
				Detail:   "the proxy recently failed to connect to the broker, so the broker's messages wait",
			})
		}
	}

	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		queues, err := p.Queues(ctx, topic)
		checks = append(checks, Check{Name: "topic:" + topic, Err: err, Detail: fmt.Sprintf("%d queues", len(queues))})
	}

	return checks
}

// SendHalf implements txn.Broker, and always fails. A proxy confirms
// END_TRANSACTION before the broker has executed it, so the service could not
// notice a lost commit.
func (*Proxied) SendHalf(context.Context, txn.Message) (txn.Half, error) {
	return txn.Half{}, settingsError(nil, "behind a proxy there are no half messages")
}

// End implements txn.Broker. It always reports the half message as gone, so
// that the service sends a normal message instead. Such a half message dates
// from when the service reached the brokers directly.
func (*Proxied) End(context.Context, txn.Half, txn.Decision, time.Time) error {
	return halfGoneError(errors.New("behind a proxy there are no half messages"))
}

// Held returns no half messages, because a proxy cannot list them.
func (p *Proxied) Held(context.Context) (held txn.HeldHalves) {
	for _, broker := range p.Brokers() {
		held.Brokers = append(held.Brokers, txn.HalfLook{
			Broker: broker,
			Detail: "behind a proxy, half messages cannot be read",
		})
	}

	return held
}

// Send implements delivery.Broker.
func (p *Proxied) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	return p.SendBatch(ctx, []txn.Message{m}, writeBefore)
}

// SendBatch implements delivery.Broker. If a later message fails, the error
// says that the batch may be stored. It checks writeBefore only at the start of
// each message. That is enough, because the caller's ctx ends before its lease
// does.
func (p *Proxied) SendBatch(ctx context.Context, messages []txn.Message, writeBefore time.Time) error {
	return p.sendAll(ctx, messages, func(m *txn.Message, group string) error {
		if !writeBefore.IsZero() && time.Now().After(writeBefore) {
			return callError(fmt.Errorf("%w: the deadline for sending has passed", remoting.ErrNotSent))
		}

		status, err := p.send(ctx, m, group)
		if err == nil && status != remoting.SendOK {
			return unsafeStoreError(status, txn.MaybeSent)
		}

		return err
	})
}

// Publish implements messages.Broker. It returns the first status other than
// SEND_OK, if there is one.
func (p *Proxied) Publish(ctx context.Context, list []txn.Message) (txn.SendStatus, error) {
	worst := remoting.SendOK
	err := p.sendAll(ctx, list, func(m *txn.Message, group string) error {
		status, err := p.send(ctx, m, group)
		worst = cmp.Or(worst, status)
		return err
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
func (p *Proxied) PublishOneWay(list []txn.Message) error {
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
func (*Proxied) Size(m *txn.Message) int {
	b := batchMessage(m)
	b.Properties = withoutGroup(b.Properties)
	return b.Size()
}

func (p *Proxied) send(ctx context.Context, m *txn.Message, group string) (remoting.SendStatus, error) {
	err := p.remote.Send(ctx, proxiedMessage(m, group))
	p.recordAnswer(err)
	if err == nil {
		return remoting.SendOK, nil
	}

	if status, stored := unsafeStoreStatus(err); stored {
		return status, nil
	}

	if brokerIsDown(err) {
		p.markDown(ctx, m)
	}

	return remoting.SendOK, proxiedError(m, err)
}

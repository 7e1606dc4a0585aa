package producer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
)

// Config has the settings of a Producer. NameServers and Group are required.
type Config struct {
	NameServers []string // host:port
	// Group is the producer group. All programs of a group must be able to
	// answer for one another's transactions, because brokers ask any of them.
	Group string
	// Listener runs local transactions and answers check-backs. Only
	// SendInTransaction needs it.
	Listener Listener

	// SendTimeout limits the wait for the broker's answer to one try of a send,
	// also of a half message. A call tries for at most twice as long. Zero means 3.5 s.
	SendTimeout time.Duration

	AccessKey string // with SecretKey: requests are signed, for brokers with access control
	SecretKey string
	TLS       *tls.Config // of the connections to name servers and brokers; nil: they are not encrypted

	Logger *slog.Logger // nil: slog.Default(). Neither bodies nor keys are logged
}

// Producer sends messages to one RocketMQ cluster. It is safe for concurrent
// use; a program needs one for each producer group.
type Producer struct {
	mq       *rocketmq.Client
	halves   flow.Halves
	group    string
	listener Listener
	timing   txn.Timing
	log      *slog.Logger

	topics     atomic.Pointer[map[string]*topic] // replaced, never changed
	running    sync.Map                          // message ids of the transactions that this producer is working on
	deliveries *deliveries
	passedOn   txn.PassedOnClaims

	mu     sync.Mutex
	closed bool
	calls  sync.WaitGroup // only added to with mu held
}

// New returns a Producer that is connected to all reachable brokers, and
// answers check-backs from now on. It connects to the other brokers in the
// background, so it succeeds even if none is reachable yet.
func New(c Config) (*Producer, error) {
	return newWithTiming(c, txn.DefaultTiming())
}

func newWithTiming(c Config, timing txn.Timing) (*Producer, error) {
	if len(c.NameServers) == 0 || c.Group == "" {
		return nil, errors.New("producer: name servers and a producer group are required")
	}
	if c.SendTimeout < 0 {
		return nil, errors.New("producer: the send timeout is negative")
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}

	mqConfig := rocketmq.Config{
		Nameservers:   c.NameServers,
		Group:         c.Group,
		AccessKey:     c.AccessKey,
		SecretKey:     c.SecretKey,
		Timing:        timing,
		Logger:        c.Logger,
		GatherReplies: true,
	}
	if c.TLS != nil {
		mqConfig.TLS = func() (*tls.Config, error) { return c.TLS.Clone(), nil }
	}

	mq, err := rocketmq.New(mqConfig)
	if err != nil {
		return nil, fmt.Errorf("producer: %w", err)
	}

	p := &Producer{
		mq:         mq,
		group:      c.Group,
		listener:   c.Listener,
		timing:     timing,
		log:        c.Logger,
		deliveries: newDeliveries(mq, timing, c.Logger),
	}
	// Only the caller's sends get this timeout, because probes and leases rely on the default.
	p.timing.SendTimeout = cmp.Or(c.SendTimeout, timing.SendTimeout)
	p.halves = flow.Halves{Broker: mq, Queues: queueWatch{mq.Routes, p.log}, Timing: &p.timing, Log: p.log}
	p.topics.Store(&map[string]*topic{})
	p.deliveries.chooseQueue = func(ctx context.Context, m txn.Message) (txn.Route, error) {
		// All programs pick the same queue.
		return p.route(ctx, &Message{Topic: m.Topic}, Hash(), cmp.Or(m.ShardKey, m.UniqKey), "")
	}

	var handle rocketmq.CheckbackHandler // without a listener, other programs of the group have to answer
	if c.Listener != nil {
		handle = p.checkback
	}

	ctx, cancel := context.WithTimeout(context.Background(), timing.ReplyTimeout)
	defer cancel()
	err = mq.Start(ctx, nil, handle)
	if err == nil {
		err = mq.Misconfigured()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("producer: %w", err), p.Close(ctx))
	}

	if c.Listener != nil {
		p.deliveries.loops.Go(func() { p.recoverGivenUp(p.deliveries.ctx) })
	}

	return p, nil
}

// queueWatch implements txn.QueueWatch.
type queueWatch struct {
	*rocketmq.Routes
	log *slog.Logger
}

func (w queueWatch) Refresh(ctx context.Context, topic string) {
	if err := w.Routes.Refresh(ctx, topic); err != nil {
		w.log.InfoContext(ctx, "failed to refresh the queues of a topic", "topic", topic, "error", err)
	}
}

// beginCall admits a call; the caller must call endCall afterwards.
func (p *Producer) beginCall() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return fmt.Errorf("%w: %w", ErrNotSent, ErrClosed)
	}
	if err := p.mq.Misconfigured(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotSent, err)
	}

	p.calls.Add(1)
	return nil
}

func (p *Producer) endCall() { p.calls.Done() }

// Close refuses new messages, waits until running calls have returned and
// committed messages are visible, and disconnects. If ctx ends first, the error
// says how many messages are left, and the log has their ids. Any program of the
// group delivers them after a check-back, unless the broker has lost their half
// messages in a power cut, or has switched their store to or from RocksDB. Those
// messages are then lost, so give Close time for a broker's restart.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	alreadyClosed := p.closed
	p.closed = true
	p.mu.Unlock()
	if alreadyClosed {
		return nil
	}

	callsDone := make(chan struct{})
	go func() {
		p.calls.Wait()
		close(callsDone)
	}()

	var err error
	select {
	case <-callsDone:
	case <-ctx.Done():
		err = fmt.Errorf("calls are still running: %w", ctx.Err())
	}

	return errors.Join(err, p.deliveries.close(ctx), p.mq.Close(ctx))
}

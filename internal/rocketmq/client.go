package rocketmq

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Config has the settings of a client. Nameservers, Group and Timing are required.
type Config struct {
	Nameservers []string // host:port
	Group       string   // producer group; nobody else may use it
	AccessKey   string
	SecretKey   string
	TLS         func() (*tls.Config, error) // called for each new connection; the client sets ServerName; nil: no TLS
	Timing      txn.Timing
	Logger      *slog.Logger
	// NewHalfSender returns the sender of half messages; nil: package remoting sends
	// them. Any other sender ignores TLS.
	NewHalfSender func(remote *remoting.Client) HalfSender
	// GatherReplies is passed on to [remoting.Config].
	GatherReplies bool
	// ServiceGroup is the producer group of the service, for a client with
	// another Group.
	ServiceGroup string
}

// HalfSender stores half messages, and returns their offsets and the broker's
// status. It returns errors of package remoting.
type HalfSender interface {
	SendHalf(ctx context.Context, broker string, m *remoting.SendRequest) (remoting.SendResult, error)
	Close()
}

// Client is the service's connection to a RocketMQ cluster. It joins Sender,
// Routes and Index, which share only the connections. It is safe for concurrent
// use.
type Client struct {
	*cluster
	*Sender
	*Routes
	*Index

	group  string
	rights rights
	hosts  topicHosts
}

// CheckbackHandler answers a check-back. If it does not, the broker will ask again.
type CheckbackHandler func(ctx context.Context, m txn.Message, h txn.Half)

// New returns a client; Start connects it.
func New(c Config) (*Client, error) {
	remote, err := remoting.New(remoting.Config{
		Nameservers:   c.Nameservers,
		Group:         c.Group,
		AccessKey:     c.AccessKey,
		SecretKey:     c.SecretKey,
		TLS:           c.TLS,
		Logger:        c.Logger,
		DialTimeout:   c.Timing.ConnectTimeout,
		ReplyTimeout:  c.Timing.ReplyTimeout,
		WriteTimeout:  c.Timing.ArrivalTimeout,
		AckTimeout:    c.Timing.ArrivalTimeout,
		GatherReplies: c.GatherReplies,
	})
	if err != nil {
		return nil, err
	}

	shared := newCluster(remote, c.Timing, c.Logger)
	client := &Client{
		cluster: shared,
		group:   c.Group,
		Sender:  &Sender{cluster: shared, halfSender: nativeHalfSender{remote}},
		Routes:  &Routes{cluster: shared, queues: make(map[string]queueList)},
		Index:   &Index{cluster: shared, serviceGroup: cmp.Or(c.ServiceGroup, c.Group), nameservers: c.Nameservers},
	}
	client.rights.byBroker = make(map[string]*testedRights)
	client.rights.hasUser = c.AccessKey != ""
	client.startTimes.byBroker = make(map[string]*startQuery)
	client.searches.of = make(map[queueKey]*search)

	if c.NewHalfSender != nil {
		client.halfSender = c.NewHalfSender(remote)
	}

	return client, nil
}

// Start connects to all masters, and loads the routes of the topics. A server
// that cannot be reached yet is no error; Check reports it. handle gets the
// check-backs.
func (c *Client) Start(ctx context.Context, topics []string, handle CheckbackHandler) error {
	if handle != nil {
		c.remote.OnCheckback(func(ctx context.Context, cb remoting.Checkback) {
			m, h := fromCheckback(&cb)
			handle(ctx, m, h)
		})
	}

	if err := c.remote.Start(ctx); err != nil {
		return err
	}

	// Without a handler the caller is not the service, so it does not need the
	// access rights that Follow tests.
	if handle == nil {
		c.loadRoutes(ctx, topics)
		return nil
	}

	c.Follow(ctx, topics)
	c.goBackground(func() { pause.Later(c.ctx, rightsPollInterval, c.testRights) })

	return nil
}

// Follow replaces the topics of Start. It loads the routes that are not known
// yet, and begins to test the access rights again.
func (c *Client) Follow(ctx context.Context, topics []string) {
	c.loadRoutes(ctx, topics)
	c.rights.setTopics(topics)
	c.testRights(ctx)
}

func (c *Client) loadRoutes(ctx context.Context, topics []string) {
	LoadEachRoute(ctx, topics, c.log, func(topic string) error {
		_, err := c.remote.Route(ctx, topic)
		return err
	})
}

// maxLoggedRoutes keeps a silent server from causing a line for each topic.
const maxLoggedRoutes = 20

// LoadEachRoute calls load for the topics, and logs the first errors.
func LoadEachRoute(ctx context.Context, topics []string, log *slog.Logger, load func(topic string) error) {
	var failed atomic.Int64
	forEachTopic(topics, func(topic string) {
		if err := load(topic); err != nil && failed.Add(1) <= maxLoggedRoutes {
			log.WarnContext(ctx, "failed to load the topic's route; will retry", "topic", topic, "error", err)
		}
	})

	if further := failed.Load() - maxLoggedRoutes; further > 0 {
		log.WarnContext(ctx, "failed to load the routes of further topics; will retry", "topics", further)
	}
}

// maxConcurrentTopics is the number of topics about which a server is asked at once.
const maxConcurrentTopics = 16

// forEachTopic calls do for several topics at a time, and waits for all calls.
func forEachTopic(topics []string, do func(topic string)) {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentTopics)

	for _, topic := range topics {
		calls.Go(func() error {
			do(topic)
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
}

// Close unregisters from all brokers and closes the connections.
func (c *Client) Close(ctx context.Context) error {
	c.stop()
	c.halfSender.Close()
	return c.remote.Close(ctx)
}

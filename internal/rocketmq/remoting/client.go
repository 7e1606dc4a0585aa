package remoting

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/flight"
)

// Config has a client's settings. Nameservers and Group are required. Other
// fields may be zero, and then have the default in their comment.
type Config struct {
	Nameservers []string // host:port; the client asks all of them, because each may know other brokers
	Group       string   // producer group; no other service may use it
	ClientID    string   // unique per process; default address@pid#random
	AccessKey   string   // with both keys, requests are signed
	SecretKey   string
	// TLS returns the settings for a new connection; the client sets
	// ServerName. If TLS is nil, connections are not encrypted.
	TLS    func() (*tls.Config, error)
	Logger *slog.Logger

	DialTimeout       time.Duration // default 5 s
	ReplyTimeout      time.Duration // for calls whose context has no deadline; default 5 s
	WriteTimeout      time.Duration // a connection that accepts no bytes for this time is closed; default 5 s
	AckTimeout        time.Duration // TCP_USER_TIMEOUT, on Linux; default 5 s
	RefreshInterval   time.Duration // how often routes and the list of brokers are refreshed; default 10 s
	HeartbeatInterval time.Duration // default 10 s
	MaxQueuedBytes    int           // bytes that may wait to be written on one connection; default 64 MiB
	CheckbackLimit    int           // check-backs that are handled at the same time; default 16
	// MaxQueuedCheckbacks is the number of check-backs that may wait for a handler;
	// default 4096. Further ones are dropped, because the broker asks again.
	MaxQueuedCheckbacks int
	// GatherReplies lets a reply wait up to a millisecond for others while many
	// messages are under way. That saves CPU time in a program that mostly
	// sends. The service gains nothing by it.
	GatherReplies bool
}

// defaultTimeout is the default of all timeouts, for tools and tests. The service
// sets each timeout itself, because its promises depend on them.
const defaultTimeout = 5 * time.Second

func (cfg *Config) setDefaults() error {
	if len(cfg.Nameservers) == 0 || cfg.Group == "" {
		return fmt.Errorf("%w: name servers and a producer group are required", ErrInvalid)
	}
	if (cfg.AccessKey == "") != (cfg.SecretKey == "") {
		return fmt.Errorf("%w: access key and secret key must be set together", ErrInvalid)
	}

	if cfg.ClientID == "" {
		cfg.ClientID = fmt.Sprintf("%s@%d#%s", localIPv4(), os.Getpid(), rand.Text())
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}

	for _, timeout := range []*time.Duration{&cfg.DialTimeout, &cfg.ReplyTimeout, &cfg.WriteTimeout, &cfg.AckTimeout} {
		setDefault(timeout, defaultTimeout)
	}
	setDefault(&cfg.RefreshInterval, 10*time.Second)
	setDefault(&cfg.HeartbeatInterval, 10*time.Second)
	setDefault(&cfg.MaxQueuedBytes, 64<<20)
	setDefault(&cfg.CheckbackLimit, 16)
	setDefault(&cfg.MaxQueuedCheckbacks, 4096)

	return nil
}

func setDefault[T int | time.Duration](value *T, def T) {
	if *value <= 0 {
		*value = def
	}
}

// Client is connected to one RocketMQ cluster: to its name servers and all its
// masters, with one connection for each. All methods are safe for concurrent
// use.
type Client struct {
	cfg         Config
	log         *slog.Logger
	opts        *connOptions
	nameservers *nameservers
	heartbeat   *request
	counters    counters
	checkbacks  *checkbackPool

	ctx              context.Context // ends with Close
	cancel           context.CancelFunc
	loops            sync.WaitGroup
	refresh          chan struct{}
	masters          []string // their names and addresses at the last refresh; only refreshLoop uses it
	mastersChangedAt time.Time

	fetching flight.Calls[*Route]
	routes   sync.Map                         // of *Route, by topic
	refused  sync.Map                         // the topics whose routes a broker has contradicted since their refresh
	links    atomic.Pointer[map[string]*link] // by broker name; copy-on-write
	mu       sync.Mutex                       // guards the replacement of links, and the fields below
	vanished map[topicShare]time.Time         // since when name servers have not listed a topic's queues on a broker
	started  bool
	closed   bool
}

// New returns a client. Start connects it.
func New(cfg Config) (*Client, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}

	c := &Client{cfg: cfg, log: cfg.Logger, refresh: make(chan struct{}, 1), vanished: make(map[topicShare]time.Time)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.checkbacks = newCheckbacks(cfg.CheckbackLimit, cfg.MaxQueuedCheckbacks, cfg.Logger)

	c.opts = &connOptions{
		dialTimeout:  cfg.DialTimeout,
		replyTimeout: cfg.ReplyTimeout,
		writeTimeout: cfg.WriteTimeout,
		ackTimeout:   cfg.AckTimeout,
		maxQueued:    cfg.MaxQueuedBytes,
		gather:       cfg.GatherReplies,
		onRequest:    c.onRequest,
		counters:     &c.counters,
		tls:          cfg.TLS,
	}
	if cfg.AccessKey != "" {
		c.opts.credentials = &credentials{accessKey: cfg.AccessKey, secretKey: cfg.SecretKey}
	}

	c.nameservers = newNameservers(cfg.Nameservers, c.opts, cfg.DialTimeout)
	c.heartbeat = heartbeatRequest(cfg.ClientID, cfg.Group)
	c.links.Store(&map[string]*link{})

	return c, nil
}

func heartbeatRequest(clientID, group string) *request {
	type producer struct {
		GroupName string `json:"groupName"`
	}

	body, _ := json.Marshal(struct { // only strings, so it cannot fail
		ClientID  string     `json:"clientID"`
		Producers []producer `json:"producerDataSet"`
		Consumers []string   `json:"consumerDataSet"`
	}{clientID, []producer{{group}}, []string{}})
	return &request{op: "heartbeat", code: codeHeartbeat, body: body}
}

// ClientID returns the name under which brokers know this client.
func (c *Client) ClientID() string { return c.cfg.ClientID }

// Group returns the producer group.
func (c *Client) Group() string { return c.cfg.Group }

// Start finds the masters and connects to them. The client then keeps them
// connected in the background until Close. Start returns after the first
// attempt to connect to each, or when ctx ends. If a server cannot be reached
// yet, that is no error; Status shows it. Call OnCheckback before Start.
func (c *Client) Start(ctx context.Context) error {
	if err := c.markStarted(); err != nil {
		return err
	}

	refreshed := make(chan struct{})
	identified := make(chan struct{})
	c.loops.Go(func() { c.identifyLoop(sync.OnceFunc(func() { close(identified) })) })
	c.loops.Go(func() { c.refreshLoop(sync.OnceFunc(func() { close(refreshed) })) })
	c.loops.Go(c.reviveLoop)

	if !waitFor(ctx, identified) || !waitFor(ctx, refreshed) {
		return nil
	}
	for _, l := range *c.links.Load() {
		waitFor(ctx, l.tried)
	}

	return nil
}

func (c *Client) markStarted() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.started || c.closed {
		return fmt.Errorf("%w: a client starts once", ErrInvalid)
	}

	c.started = true
	c.checkbacks.start(c.ctx)
	return nil
}

func waitFor(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// Close unregisters this producer from all brokers, waits for running
// check-back handlers, and closes all connections. ctx limits the time for
// that. The error says what failed. Everything is closed in any case.
func (c *Client) Close(ctx context.Context) error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	c.mu.Unlock()

	drained := make(chan error, 1)
	go func() { drained <- c.checkbacks.drain(ctx) }() // a silent broker makes unregister use all the time
	err := errors.Join(c.unregister(ctx), <-drained)

	c.cancel()
	c.loops.Wait()
	for _, l := range *c.links.Load() {
		l.stop()
	}
	c.nameservers.close()

	return err
}

// unregister removes this producer from all connected brokers, so that they
// send check-backs to other members of the group. It returns only refusals. A
// missing answer is no error, because a broker also forgets the producers of a
// closed connection.
func (c *Client) unregister(ctx context.Context) error {
	req := &request{op: "unregister", code: codeUnregister, header: fieldList{
		{"clientID", c.cfg.ClientID},
		{"producerGroup", c.cfg.Group},
	}}

	links := maps.Clone(*c.links.Load())
	errs := make(chan error, len(links))
	for _, l := range links {
		go func() {
			conn, err := l.conn()
			if err == nil {
				_, err = callConn(ctx, conn, req, time.Time{})
			}
			if _, refused := errors.AsType[*BrokerError](err); !refused {
				err = nil
			}
			errs <- err
		}()
	}

	var failed error
	for range links {
		failed = errors.Join(failed, <-errs)
	}

	return failed
}

// callConn sends a request and waits for the answer. Unless the answer means
// success, it returns a BrokerError.
func callConn(ctx context.Context, conn *conn, req *request, writeBefore time.Time) (Frame, error) {
	reply, err := conn.call(ctx, req, writeBefore)
	if err != nil {
		return Frame{}, err
	}
	return reply, replyError(req.op, conn.addr, &reply)
}

// callBroker is callConn for the broker with this name.
func (c *Client) callBroker(ctx context.Context, broker string, req *request) (Frame, error) {
	conn, err := c.connTo(broker, req.op)
	if err != nil {
		return Frame{}, err
	}
	return callConn(ctx, conn, req, time.Time{})
}

// connTo returns the current connection to the broker. op names the request in
// the error.
func (c *Client) connTo(broker, op string) (*conn, error) {
	l := (*c.links.Load())[broker]
	if l == nil {
		c.refreshSoon()
		return nil, notSent(op, broker, ErrUnknownBroker)
	}

	conn, err := l.conn()
	if err != nil {
		return nil, notSent(op, l.addr, err)
	}
	return conn, nil
}

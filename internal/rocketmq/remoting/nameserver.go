package remoting

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// downRetryInterval is how long requests skip a name server that has failed. In the
// meantime, reviveLoop asks whether it is back.
const downRetryInterval = 10 * time.Second

// minRenewInterval is the shortest time between two replacements of a working
// connection to a name server. It limits the connections that a missing topic
// causes.
const minRenewInterval = 5 * time.Second

// nameservers asks all name servers and combines their answers, because each
// knows only the brokers that have registered with it. A name server may miss
// brokers if it has just started, or if their settings do not name it.
// Connections are opened when needed, and reused.
type nameservers struct {
	addrs   []string
	opts    *connOptions
	timeout time.Duration // for one name server

	mu        sync.Mutex
	conns     map[string]*conn
	dialing   map[string]chan struct{}
	renewedAt map[string]time.Time // when renew last opened a connection
	down      map[string]time.Time // the name servers that do not answer, and when they last failed
	disputes  map[string]dispute   // by topic, or "" for the list of brokers
	lastOK    time.Time
	lastErr   error
	closed    bool

	strangers atomic.Pointer[[]Stranger] // copy-on-write, with mu held
	stamps    stamps
	decoder   routeDecoder
}

func newNameservers(addrs []string, opts *connOptions, timeout time.Duration) *nameservers {
	return &nameservers{
		addrs:     addrs,
		opts:      opts,
		timeout:   timeout,
		conns:     make(map[string]*conn),
		dialing:   make(map[string]chan struct{}),
		renewedAt: make(map[string]time.Time),
		down:      make(map[string]time.Time),
		disputes:  make(map[string]dispute),
	}
}

// nameserverReply is a successful answer of one name server.
type nameserverReply struct {
	addr string
	body []byte
}

// ask sends a request to all name servers at once, and returns the successful
// answers, at least one. It skips servers that have just failed. The request
// may be sent again, so it must be safe to repeat. One server's refusal does
// not fail the call, because a name server that has just started knows no
// topics yet. If none succeeds, ask prefers a refusal to a connection error.
func (n *nameservers) ask(ctx context.Context, req *request) ([]nameserverReply, error) {
	reachable := n.reachable()
	answers, refused, failed := n.askServers(ctx, reachable, req)
	if len(answers) == 0 && refused == nil && len(reachable) < len(n.addrs) { // the skipped ones may be back
		answers, refused, failed = n.askServers(ctx, n.addrs, req)
	}

	switch {
	case len(answers) > 0:
		return answers, nil
	case refused != nil:
		return nil, refused
	default:
		n.setLastError(failed)
		return nil, fmt.Errorf("no name server answered: %w", failed)
	}
}

func (n *nameservers) askServers(
	ctx context.Context, addrs []string, req *request,
) (answers []nameserverReply, refused, failed error) {
	replies := make([]Frame, len(addrs))
	errs := make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { replies[i], errs[i] = n.askOne(ctx, addr, req) })
	}
	wg.Wait()

	for i, addr := range addrs {
		if errs[i] != nil {
			failed = errors.Join(failed, errs[i])
			n.markDown(addr)
			continue
		}

		n.markUp(addr)
		if err := replyError(req.op, addr, &replies[i]); err != nil {
			refused = err
			continue
		}
		answers = append(answers, nameserverReply{addr, replies[i].Body})
	}

	return answers, refused, failed
}

// askAll sends a request to every name server, and joins their errors.
func (n *nameservers) askAll(ctx context.Context, req *request) error {
	var failed error
	for _, addr := range n.addrs {
		reply, err := n.askOne(ctx, addr, req)
		if err == nil {
			err = replyError(req.op, addr, &reply)
		}
		failed = errors.Join(failed, err)
	}

	return failed
}

// askOne asks one name server. If that server does not know a topic, askOne
// asks again on a new connection; see renew.
func (n *nameservers) askOne(ctx context.Context, addr string, req *request) (Frame, error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()

	c, err := n.conn(ctx, addr)
	if err != nil {
		return Frame{}, notSent(req.op, addr, err)
	}

	reply, err := c.call(ctx, req, time.Time{})
	if err == nil && reply.Code == CodeTopicNotExist {
		n.renew(ctx, addr)
	} else if err == nil {
		return reply, nil
	}

	n.mu.Lock()
	next := n.conns[addr]
	n.mu.Unlock()
	if next == nil || next == c {
		return reply, err
	}

	return next.call(ctx, req, time.Time{}) // renew has replaced c, for this caller or another one
}

// renew replaces the connection to addr, at most once in minRenewInterval, and
// reports whether it did. The address may lead to a new name server by now,
// while the old one runs on without its brokers. If no new connection can be
// made, the old one stays.
func (n *nameservers) renew(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, n.timeout/2) // leave the caller time to go on with the old connection
	defer cancel()

	n.mu.Lock()
	dialing := n.dialing[addr]
	due := dialing == nil && n.conns[addr] != nil && time.Since(n.renewedAt[addr]) >= minRenewInterval
	if due {
		n.renewedAt[addr] = time.Now()
		n.dialing[addr] = make(chan struct{})
	}
	n.mu.Unlock()

	if dialing != nil {
		waitFor(ctx, dialing)
	}
	if !due {
		return false
	}

	_, err := n.dial(ctx, addr)
	return err == nil
}

// renewAll calls renew for the name servers that answer, and reports whether a
// connection was replaced.
func (n *nameservers) renewAll(ctx context.Context) bool {
	var renewedAt atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range n.reachable() {
		wg.Go(func() {
			if n.renew(ctx, addr) {
				renewedAt.Store(true)
			}
		})
	}
	wg.Wait()

	return renewedAt.Load()
}

// conn returns an open connection to addr. If there is none, one caller opens
// it, and the others wait.
func (n *nameservers) conn(ctx context.Context, addr string) (*conn, error) {
	for {
		n.mu.Lock()
		c := n.conns[addr]
		dialing := n.dialing[addr]
		switch {
		case n.closed:
			n.mu.Unlock()
			return nil, ErrClosed
		case c != nil && c.cause() == nil:
			n.mu.Unlock()
			return c, nil
		case dialing == nil:
			n.dialing[addr] = make(chan struct{})
			n.mu.Unlock()
			return n.dial(ctx, addr)
		}
		n.mu.Unlock()

		select {
		case <-dialing:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// dial connects to a server, and checks that it is a name server. If a server
// answers, dial ends the previous connection.
func (n *nameservers) dial(ctx context.Context, addr string) (*conn, error) {
	c, err := dial(ctx, "", addr, n.opts)
	if err == nil {
		err = identify(ctx, c)
		if err != nil {
			c.close()
		}
	}
	n.recordIdentity(addr, err)

	n.mu.Lock()
	defer n.mu.Unlock()

	close(n.dialing[addr])
	delete(n.dialing, addr)

	answered := err == nil || errors.Is(err, ErrProxy) || errors.Is(err, ErrNotNameserver)
	if old := n.conns[addr]; old != nil && answered {
		go old.close()
		delete(n.conns, addr)
	}

	if err != nil {
		return nil, err
	}
	if n.closed {
		go c.close()
		return nil, ErrClosed
	}

	n.conns[addr] = c
	return c, nil
}

// reachable returns the name servers that have not failed recently, or all if
// every one has.
func (n *nameservers) reachable() []string {
	n.mu.Lock()
	defer n.mu.Unlock()

	reachable := slices.DeleteFunc(slices.Clone(n.addrs), func(addr string) bool {
		since, down := n.down[addr]
		return down && time.Since(since) < downRetryInterval
	})

	if len(reachable) == 0 {
		return n.addrs
	}
	return reachable
}

// silent returns the name servers that did not answer their last request.
func (n *nameservers) silent() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Sorted(maps.Keys(n.down))
}

// revive asks the silent name servers whether they are back, and returns true
// if one answers.
func (n *nameservers) revive(ctx context.Context) bool {
	silent := n.silent()
	if len(silent) == 0 {
		return false
	}

	answers, refused, _ := n.askServers(ctx, silent, &request{op: "cluster info", code: codeClusterInfo})
	return len(answers) > 0 || refused != nil
}

func (n *nameservers) markUp(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastOK = time.Now()
	n.lastErr = nil
	delete(n.down, addr)
}

func (n *nameservers) markDown(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down[addr] = time.Now()
}

func (n *nameservers) setLastError(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastErr = err
}

func (n *nameservers) close() {
	n.mu.Lock()
	n.closed = true
	conns := n.conns
	n.conns = nil
	n.mu.Unlock()

	for _, c := range conns {
		c.close()
	}
}

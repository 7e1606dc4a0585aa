package remoting

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Errors for an address in Config.Nameservers that belongs to another kind of server.
var (
	// ErrProxy means that the address is the remoting port of a RocketMQ 5
	// proxy. A proxy gives its own address as the route of each topic. It
	// answers END_TRANSACTION with success, but does not execute it. So the
	// client must not use its routes.
	ErrProxy = errors.New("this is a RocketMQ proxy and not a name server")
	// ErrNotNameserver means that the server understands the protocol, but is
	// no name server. It may be a broker.
	ErrNotNameserver = errors.New("this is not a name server")
)

// Stranger is a server that is configured as a name server but is another kind
// of server.
type Stranger struct {
	Position int // in Config.Nameservers, counted from 1
	Addr     string
	Err      error // ErrProxy or ErrNotNameserver
}

// identify returns ErrProxy or ErrNotNameserver if the connection leads to such
// a server. Only name servers know the cluster, and only name servers and
// proxies know routes.
func identify(ctx context.Context, c *conn) error {
	reply, err := c.call(ctx, &request{op: "cluster info", code: codeClusterInfo}, time.Time{})
	if err != nil || reply.Code != CodeNotSupported {
		return err
	}

	reply, err = c.call(ctx, routeRequest(NoDefaultTopic), time.Time{})
	if err == nil && reply.Code == CodeNotSupported {
		return ErrNotNameserver
	}
	return ErrProxy
}

// recordIdentity records whether the server at addr is a Stranger; err is the
// result of connecting and of identify. A server that did not answer does not
// count as a Stranger, because it may still be a name server.
func (n *nameservers) recordIdentity(addr string, err error) {
	if !errors.Is(err, ErrProxy) && !errors.Is(err, ErrNotNameserver) {
		err = nil
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	var strangers []Stranger
	for i, candidate := range n.addrs {
		if candidate == addr {
			if err != nil {
				strangers = append(strangers, Stranger{Position: i + 1, Addr: addr, Err: err})
			}
			continue
		}

		// Keep what is known about the other servers.
		if j := slices.IndexFunc(n.knownStrangers(), func(s Stranger) bool { return s.Position == i+1 }); j >= 0 {
			strangers = append(strangers, n.knownStrangers()[j])
		}
	}
	n.strangers.Store(&strangers)
}

// knownStrangers returns the strangers that have been found so far.
func (n *nameservers) knownStrangers() []Stranger {
	if strangers := n.strangers.Load(); strangers != nil {
		return *strangers
	}
	return nil
}

// Strangers returns the configured servers that have turned out not to be name
// servers.
func (c *Client) Strangers() []Stranger { return c.nameservers.knownStrangers() }

// identifyLoop keeps connecting to all name servers, whether or not requests
// need them. It checks each new connection, and so also finds a proxy that has
// replaced a name server. It calls identified after each round, and when it
// ends.
func (c *Client) identifyLoop(identified func()) {
	defer identified()

	var before []Stranger
	pause.Loop(c.ctx, nil, func(ctx context.Context) time.Duration {
		var wg sync.WaitGroup
		for _, addr := range c.nameservers.addrs {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
				defer cancel()
				_, _ = c.nameservers.conn(ctx, addr) // a failed connection is reported by whoever asks this server
			})
		}
		wg.Wait()

		now := c.nameservers.knownStrangers()
		for _, s := range now {
			if !slices.Contains(before, s) {
				c.log.ErrorContext(ctx,
					"invalid name server address: it is another kind of server; refusing all requests",
					"addr", s.Addr, "position", s.Position, "error", s.Err)
			}
		}

		before = now
		identified()
		return pause.Jitter(c.cfg.RefreshInterval)
	})
}

package main

import (
	"context"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/test/harness/rig"
)

// network puts links before the servers. The zero value is ready.
type network struct {
	links   []*rig.Link
	brokers []*rig.Link // in the order of their names

	// These count the calls to brokers and to the name server. They may be nil.
	calls, routeCalls *atomic.Int64
}

func (n *network) close() {
	for _, l := range n.links {
		l.Close()
	}
}

// linkBrokers puts a link with this latency before each broker. Clients learn those
// links' addresses from a link before the name server, whose address it returns.
func (n *network) linkBrokers(ctx context.Context, b *bench, requests, replies time.Duration) (string, error) {
	masters, err := b.mq.Admin().Masters(ctx)
	if err != nil {
		return "", err
	}

	for _, m := range masters {
		l, err := n.link(ctx, m.Addr, rig.LinkOptions{Calls: n.calls})
		if err != nil {
			return "", err
		}
		l.SetLatency(requests, replies)
		n.brokers = append(n.brokers, l)
	}

	l, err := n.link(ctx, b.stack.Nameservers()[0], rig.LinkOptions{Rewrite: rig.Redirect(n.brokers), Calls: n.routeCalls})
	if err != nil {
		return "", err
	}
	return l.Addr(), nil
}

// linkDatabase puts a link before PostgreSQL, with this latency in each direction.
// It returns the URL that uses the link.
func (n *network) linkDatabase(ctx context.Context, databaseURL string, latency time.Duration) (string, error) {
	u, err := url.Parse(databaseURL)
	if err != nil {
		return "", err
	}

	l, err := n.link(ctx, u.Host, rig.LinkOptions{})
	if err != nil {
		return "", err
	}
	l.SetLatency(latency, latency)

	u.Host = l.Addr()
	return u.String(), nil
}

func (n *network) link(ctx context.Context, target string, o rig.LinkOptions) (*rig.Link, error) {
	l, err := rig.NewLink(ctx, target, o)
	if err == nil {
		n.links = append(n.links, l)
	}
	return l, err
}

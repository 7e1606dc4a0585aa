package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/test/harness/proxy"
)

// network puts proxies before the servers. The zero value is ready.
type network struct{ closers []func() }

func (n *network) close() {
	for _, closeProxy := range n.closers {
		closeProxy()
	}
}

// proxyBroker puts a proxy before the broker. Clients learn that proxy's address
// from a second proxy before the name server, whose address it returns.
func (n *network) proxyBroker(ctx context.Context, nameserver string, requests, replies copier) (string, error) {
	reader := &topicReader{nameserver: nameserver}
	defer reader.disconnect(ctx)

	if err := reader.connect(ctx); err != nil {
		return "", err
	}
	broker, err := reader.brokerAddress(ctx)
	if err != nil {
		return "", err
	}

	proxied, err := n.startProxy(ctx, broker, requests, replies)
	if err != nil {
		return "", err
	}

	return n.startProxy(ctx, nameserver, copyPlain, copyReplacing(broker, proxied))
}

// proxyDatabase puts a proxy before PostgreSQL, and returns the URL that uses it.
func (n *network) proxyDatabase(ctx context.Context, databaseURL string, both copier) (string, error) {
	u, err := url.Parse(databaseURL)
	if err != nil {
		return "", err
	}

	u.Host, err = n.startProxy(ctx, u.Host, both, both)
	return u.String(), err
}

func (n *network) startProxy(ctx context.Context, target string, requests, replies copier) (string, error) {
	p, err := proxy.New(ctx, target, proxy.Hooks[*link]{Open: func(client, server net.Conn) *link {
		return &link{client: client, server: server, requests: requests, replies: replies}
	}})
	if err != nil {
		return "", err
	}

	n.closers = append(n.closers, p.Close)
	return p.Addr(), nil
}

// copier copies one direction of a connection, until the connection ends.
type copier func(to io.Writer, from io.Reader)

// link is a connection through a proxy.
type link struct {
	client, server    net.Conn
	requests, replies copier
}

// Carry copies both directions, until one of them ends.
func (l *link) Carry() {
	var wg sync.WaitGroup
	wg.Go(func() {
		l.requests(l.server, l.client)
		l.Cut()
	})

	l.replies(l.client, l.server)
	l.Cut()
	wg.Wait()
}

// Cut closes both sides.
func (l *link) Cut() { _ = errors.Join(l.client.Close(), l.server.Close()) }

func copyPlain(to io.Writer, from io.Reader) { _, _ = io.Copy(to, from) }

// copyLate delays all bytes. It keeps reading meanwhile, so that the delay does
// not limit the throughput.
func copyLate(delay time.Duration) copier {
	type piece struct {
		due   time.Time
		bytes []byte
	}

	return func(to io.Writer, from io.Reader) {
		pieces := make(chan piece, 1024)
		go func() {
			defer close(pieces)

			buffer := make([]byte, 64<<10)
			for {
				n, err := from.Read(buffer)
				if err != nil {
					return
				}
				pieces <- piece{time.Now().Add(delay), bytes.Clone(buffer[:n])}
			}
		}()

		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.bytes) // the other direction notices a broken connection
		}
	}
}

// copyReplacing replaces an address in RocketMQ's frames. A frame begins with
// the length of its rest, and a name server has addresses only in the body.
func copyReplacing(address, replacement string) copier {
	return func(to io.Writer, from io.Reader) {
		for {
			var size uint32
			if binary.Read(from, binary.BigEndian, &size) != nil {
				return
			}
			rest := make([]byte, size)
			if _, err := io.ReadFull(from, rest); err != nil {
				return
			}

			rest = bytes.ReplaceAll(rest, []byte(address), []byte(replacement))
			length := binary.BigEndian.AppendUint32(nil, uint32(len(rest)))
			if _, err := to.Write(slices.Concat(length, rest)); err != nil {
				return
			}
		}
	}
}

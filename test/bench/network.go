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
	"strings"
	"sync"
	"sync/atomic"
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

	return n.startProxy(ctx, nameserver, copyPlain, copyReplacing(strings.NewReplacer(broker, proxied)))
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
	return copyDelayed(func() time.Duration { return delay })
}

// copyDelayed is copyLate with a delay that can change.
func copyDelayed(delay func() time.Duration) copier {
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
				pieces <- piece{time.Now().Add(delay()), bytes.Clone(buffer[:n])}
			}
		}()

		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.bytes) // the other direction notices a broken connection
		}
	}
}

// copyReplacing replaces addresses in RocketMQ's frames. A frame begins with
// the length of its rest, and a name server has addresses only in the body.
func copyReplacing(addresses *strings.Replacer) copier {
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

			rest = []byte(addresses.Replace(string(rest)))
			length := binary.BigEndian.AppendUint32(nil, uint32(len(rest)))
			if _, err := to.Write(slices.Concat(length, rest)); err != nil {
				return
			}
		}
	}
}

// countingFrames adds the number of RocketMQ's frames that a copier reads to count.
func countingFrames(count *atomic.Int64, inner copier) copier {
	return func(to io.Writer, from io.Reader) { inner(to, io.TeeReader(from, &frameCounter{count: count})) }
}

// frameCounter counts the frames that are written to it.
type frameCounter struct {
	count  *atomic.Int64
	length []byte // the first bytes of the next frame
	left   int    // bytes of the present frame
}

// Write implements io.Writer.
func (f *frameCounter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		if f.left > 0 {
			n := min(f.left, len(rest))
			f.left -= n
			rest = rest[n:]
			continue
		}

		f.length = append(f.length, rest[0])
		rest = rest[1:]
		if len(f.length) == 4 {
			f.count.Add(1)
			f.left = int(binary.BigEndian.Uint32(f.length))
			f.length = f.length[:0]
		}
	}

	return len(b), nil
}

//go:build full || long

package producer_test

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/txsvc/txsvc/test/harness/proxy"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// network stands between a producer and the servers: the name server's answers
// lead to the broker's proxy.
type network struct {
	nameserver, broker *proxy.Proxy[*wire]
	requests, replies  atomic.Bool // true: the broker's requests or replies are dropped
}

func (n *network) losing(what string) *atomic.Bool {
	if what == "request" {
		return &n.requests
	}
	return &n.replies
}

// requestFilter decides when a request reaches the broker: it calls pass at once,
// later, or never.
type requestFilter func(frame []byte, pass func())

func passAtOnce(_ []byte, pass func()) { pass() }

func (s *shop) newNetwork(filter requestFilter) *network {
	s.t.Helper()

	n := &network{}
	route, err := s.reader.Route(s.t.Context(), s.topic)
	if err != nil {
		s.t.Fatal(err)
	}
	address := route.Queues[0].Addr

	open := func(carry func(w *wire)) proxy.Hooks[*wire] {
		return proxy.Hooks[*wire]{
			Open: func(client, server net.Conn) *wire { return &wire{client: client, server: server, carry: carry} },
		}
	}

	n.broker, err = proxy.New(s.t.Context(), address, open(func(w *wire) {
		requests := func() error { return n.copyRequests(w, filter) }
		w.both(requests, lossyCopier(w.client, w.server, &n.replies))
	}))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(n.broker.Close)

	n.nameserver, err = proxy.New(s.t.Context(), stacktest.Shared(s.t).Nameservers[0], open(func(w *wire) {
		w.both(lossyCopier(w.server, w.client, new(atomic.Bool)), func() error {
			return copyReplacing(w.client, w.server, address, n.broker.Addr())
		})
	}))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(n.nameserver.Close)

	return n
}

func (n *network) copyRequests(w *wire, filter requestFilter) error {
	for {
		frame, err := readFrame(w.client)
		if err != nil {
			return err
		}

		if !n.requests.Load() {
			filter(frame, func() { _, _ = w.server.Write(frame) }) // the copy of the replies notices a failure
		}
	}
}

// wire is one connection.
type wire struct {
	client, server net.Conn
	carry          func(*wire)
}

func (w *wire) Carry() { w.carry(w) }

func (w *wire) Cut() {
	_ = w.client.Close()
	_ = w.server.Close()
}

func (w *wire) both(requests, replies func() error) {
	var all sync.WaitGroup
	for _, copying := range []func() error{requests, replies} {
		all.Go(func() {
			_ = copying()
			w.Cut()
		})
	}
	all.Wait()
}

// lossyCopier copies bytes, and drops them while losing is set.
func lossyCopier(to io.Writer, from io.Reader, losing *atomic.Bool) func() error {
	return func() error {
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return err
			}
			if losing.Load() {
				continue
			}
			if _, err := to.Write(buffer[:n]); err != nil {
				return err
			}
		}
	}
}

// copyReplacing copies frames, and replaces an address in them.
func copyReplacing(to io.Writer, from io.Reader, address, by string) error {
	for {
		frame, err := readFrame(from)
		if err != nil {
			return err
		}

		frame = bytes.ReplaceAll(frame, []byte(address), []byte(by))
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-lengthSize))
		if _, err := to.Write(frame); err != nil {
			return err
		}
	}
}

// lengthSize is the size of a frame's first field, the length of its rest.
const lengthSize = 4

func readFrame(from io.Reader) ([]byte, error) {
	frame := make([]byte, lengthSize)
	if _, err := io.ReadFull(from, frame); err != nil {
		return nil, err
	}

	rest := make([]byte, binary.BigEndian.Uint32(frame))
	_, err := io.ReadFull(from, rest)
	return slices.Concat(frame, rest), err
}

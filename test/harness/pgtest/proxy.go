package pgtest

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/test/harness/proxy"
)

// Proxy is between the store and PostgreSQL. It recognizes where a client's
// requests end (Sync, Query), counts them, and can break the network at a
// chosen one.
type Proxy struct {
	*proxy.Proxy[*link]
	t testing.TB

	mu           sync.Mutex
	requestCount int
	action       Action
	planned      Action        // the action that Strike will start
	struck       chan struct{} // see Struck
	held         func()        // sends the request that the action Hold has kept back
	replied      chan struct{} // closed when the server has answered the held request
	silent       bool
	down         bool
	connections  int
	refused      int // connections that were refused while the proxy was down
}

// Action is what the proxy does with the next request.
type Action int

// The ways in which the proxy can break the network; see [Proxy.Plan].
const (
	nothing   Action = iota
	CutBefore        // the connection breaks before the request arrives
	CutAfter         // the request is executed, and the connection breaks before the reply arrives
	Mute             // the request is executed, and after it nothing arrives in either direction
	Hold             // the proxy holds the request until Release, and nothing else passes
)

// NewProxy returns a proxy that does not listen until [Proxy.Through] is called.
func NewProxy(t testing.TB) *Proxy {
	return &Proxy{t: t, struck: make(chan struct{}), replied: make(chan struct{})}
}

// Through starts the proxy and returns the URL that leads through it. The proxy
// ends with the test.
func (p *Proxy) Through(database string) string {
	p.t.Helper()

	u, err := url.Parse(database)
	if err != nil {
		p.t.Fatal(err)
	}

	p.Proxy, err = proxy.New(p.t.Context(), u.Host, proxy.Hooks[*link]{
		Open: func(client, server net.Conn) *link {
			return &link{proxy: p, client: client, server: server, closed: make(chan struct{})}
		},
		Admit: p.admit,
	})
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(p.Close)

	u.Host = p.Addr()
	return u.String()
}

// SetDown breaks all connections and refuses new ones if down is true.
// Otherwise the proxy accepts connections again.
func (p *Proxy) SetDown(down bool) {
	p.mu.Lock()
	p.down = down
	p.mu.Unlock()

	if down {
		p.Cut()
	}
}

func (p *Proxy) admit() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.connections++
	if p.down {
		p.refused++
	}
	return !p.down
}

// Connections returns how many connections have arrived, including refused ones.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.connections
}

// Refusals returns how many connections were refused while the proxy was down.
func (p *Proxy) Refusals() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refused
}

// Requests returns the number of requests so far.
func (p *Proxy) Requests() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requestCount
}

// Heal lets traffic pass again after Mute or Hold. It closes the client's side
// of all open connections.
func (p *Proxy) Heal() {
	p.mu.Lock()
	p.silent = false
	p.mu.Unlock()

	p.Each(func(l *link) { _ = l.client.Close() })
}

// Release delivers the held request, and returns when the server has answered it.
func (p *Proxy) Release() {
	p.mu.Lock()
	held := p.held
	p.mu.Unlock()

	held()
	Wait(p.t, "answer to the request that was held", p.replied)
}

// Plan chooses an action. It has no effect until [Proxy.Strike] is called.
func (p *Proxy) Plan(a Action) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.struck = make(chan struct{})
	p.planned = a
}

// Strike applies the planned action, if there is one, to the next request.
func (p *Proxy) Strike() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.action = p.planned
	p.planned = nothing
}

// Struck returns a channel that is closed when a request triggers the planned action.
func (p *Proxy) Struck() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.struck
}

// nextAction counts a request and returns the action for it. Requests that only
// prepare statements have none.
func (p *Proxy) nextAction(executes bool) Action {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.requestCount++
	if !executes {
		return nothing
	}

	a := p.action
	p.action = nothing
	if a == Mute || a == Hold {
		p.silent = true
	}
	if a != nothing {
		close(p.struck)
	}

	return a
}

func (p *Proxy) isSilent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silent
}

// link is a connection through the proxy.
type link struct {
	proxy          *Proxy
	client, server net.Conn
	closed         chan struct{} // closed when both sides are closed
	cutOnce        sync.Once

	mu              sync.Mutex
	cut             bool // cut the connection when the next reply arrives
	heldRequestSent bool
	keepServerOpen  bool // do not tell the server that the client is gone
}

// Carry forwards requests and replies until the connection is cut. During Mute
// or Hold, closing both ends does not cut it.
func (l *link) Carry() {
	var wg sync.WaitGroup
	wg.Go(l.forwardRequests)
	wg.Go(l.forwardReplies)
	wg.Wait()
	<-l.closed
}

// Cut closes both sides.
func (l *link) Cut() {
	l.cutOnce.Do(func() {
		_ = l.client.Close()
		_ = l.server.Close()
		close(l.closed)
	})
}

func (l *link) forwardRequests() {
	in := bufio.NewReaderSize(l.client, 1<<16)
	startup, err := readMessage(in, 0) // the startup message has no type
	request := request{bytes: startup}

	for ; err == nil; request, err = readRequest(in) {
		if l.proxy.isSilent() {
			continue
		}

		act := nothing
		if request.counts {
			act = l.proxy.nextAction(request.executes)
		}
		if !l.pass(request.bytes, act) {
			return
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.keepServerOpen && !l.proxy.isSilent() {
		_ = l.server.Close()
	}
}

// pass forwards the request if the action allows it. It returns false if the
// connection has ended.
func (l *link) pass(request []byte, act Action) bool {
	switch act {
	case CutBefore:
		l.Cut()
		return false
	case CutAfter:
		l.mu.Lock()
		l.cut = true
		l.mu.Unlock()
	case Hold:
		l.mu.Lock()
		l.keepServerOpen = true
		l.mu.Unlock()

		l.proxy.mu.Lock()
		l.proxy.held = func() {
			l.mu.Lock()
			l.heldRequestSent = true
			l.mu.Unlock()
			_, _ = l.server.Write(request)
		}
		l.proxy.mu.Unlock()
		return true
	}

	_, err := l.server.Write(request)
	return err == nil
}

func (l *link) forwardReplies() {
	buffer := make([]byte, 1<<16)
	for {
		n, err := l.server.Read(buffer)
		if err != nil {
			break
		}
		if l.proxy.isSilent() {
			continue
		}

		l.mu.Lock()
		cut := l.cut
		heldRequestSent := l.heldRequestSent
		l.mu.Unlock()

		if heldRequestSent {
			close(l.proxy.replied)
		}
		if cut || heldRequestSent {
			break // the server has answered, so it has executed the request
		}

		if _, err := l.client.Write(buffer[:n]); err != nil {
			break
		}
	}

	if !l.proxy.isSilent() {
		l.Cut()
	}
}

// request is everything that a client sends before it waits for an answer.
type request struct {
	bytes    []byte
	counts   bool // it ends with Sync, or is a simple Query
	executes bool // it has an Execute
}

func readRequest(in *bufio.Reader) (request, error) {
	var r request
	for {
		kind, err := in.ReadByte()
		if err != nil {
			return r, err
		}
		message, err := readMessage(in, kind)
		if err != nil {
			return r, err
		}

		r.bytes = append(r.bytes, message...)
		r.executes = r.executes || kind == 'E'

		switch kind {
		case 'S', 'Q':
			r.counts = true
			return r, nil
		case 'H', 'p', 'X': // Flush, password, Terminate
			return r, nil
		}
	}
}

func readMessage(in *bufio.Reader, kind byte) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(in, length[:]); err != nil {
		return nil, err
	}

	rest := make([]byte, binary.BigEndian.Uint32(length[:])-4)
	if _, err := io.ReadFull(in, rest); err != nil {
		return nil, err
	}

	message := append(length[:], rest...)
	if kind != 0 {
		message = append([]byte{kind}, message...)
	}
	return message, nil
}

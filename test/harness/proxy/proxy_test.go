package proxy

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// plainLink is a link that only copies bytes.
type plainLink struct{ client, server net.Conn }

func (p *plainLink) Carry() {
	var wg sync.WaitGroup
	for _, pipe := range []struct{ to, from net.Conn }{{p.server, p.client}, {p.client, p.server}} {
		wg.Go(func() {
			defer p.Cut()
			_, _ = io.Copy(pipe.to, pipe.from)
		})
	}
	wg.Wait()
}

func (p *plainLink) Cut() {
	_ = p.client.Close()
	_ = p.server.Close()
}

func open(client, server net.Conn) *plainLink { return &plainLink{client, server} }

// startServer starts a server that sends its name to each client.
func startServer(t *testing.T, name string) (addr string) {
	t.Helper()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				_, _ = io.WriteString(c, name)
				_, _ = io.Copy(io.Discard, c)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})

	return l.Addr().String()
}

// read connects and returns the text that the server sends, or "" if the
// connection ends first.
func read(t *testing.T, addr string, length int) (string, net.Conn) {
	t.Helper()

	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })

	return readFrom(t, c, length), c
}

// readFrom returns the next bytes, or fewer if the connection ends. A connection
// that stays open and silent fails the test.
func readFrom(t *testing.T, c net.Conn, length int) string {
	t.Helper()

	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
	got := make([]byte, length)
	n, err := io.ReadFull(c, got)
	if e, ok := err.(net.Error); ok && e.Timeout() {
		t.Fatal("neither an answer nor an end within 30 s")
	}

	return string(got[:n])
}

func TestProxy(t *testing.T) {
	first := startServer(t, "first")
	second := startServer(t, "other")

	var refuses atomic.Bool
	p, err := New(t.Context(), first, Hooks[*plainLink]{Open: open, Admit: func() bool { return !refuses.Load() }})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	got, before := read(t, p.Addr(), 5)
	if got != "first" {
		t.Errorf("got %q, want the first server", got)
	}

	p.Retarget(second)
	if got, _ := read(t, p.Addr(), 5); got != "other" {
		t.Errorf("got %q, want the other server", got)
	}

	refuses.Store(true)
	if got, _ := read(t, p.Addr(), 5); got != "" {
		t.Errorf("got %q over a refused connection", got)
	}

	p.Cut()
	if got := readFrom(t, before, 1); got != "" {
		t.Errorf("got %q over a connection that was cut", got)
	}
}

// Cut also ends a connection that was accepted before, but is opened only afterwards.
func TestCutWhileAConnectionIsMade(t *testing.T) {
	var p *Proxy[*plainLink]
	ready := make(chan struct{})
	p, err := New(t.Context(), startServer(t, "first"),
		Hooks[*plainLink]{Open: func(client, server net.Conn) *plainLink {
			<-ready
			p.Cut()
			return open(client, server)
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	close(ready)
	if got, _ := read(t, p.Addr(), 5); got != "" {
		t.Errorf("got %q over a connection that was cut", got)
	}
}

// If the server cannot be reached, the proxy closes the client's connection.
func TestServerIsAway(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()

	p, err := New(t.Context(), l.Addr().String(), Hooks[*plainLink]{Open: open})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	if got, _ := read(t, p.Addr(), 1); got != "" {
		t.Errorf("got %q without a server", got)
	}
}

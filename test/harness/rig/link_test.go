package rig

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// server echoes each line, and records all lines.
type server struct {
	listener net.Listener
	wg       sync.WaitGroup
	mu       sync.Mutex
	lines    []string
}

func newServer(t *testing.T) *server {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := &server{listener: l}
	s.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			s.wg.Go(func() { s.serve(conn) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		s.wg.Wait()
	})

	return s
}

func (s *server) serve(conn net.Conn) {
	defer conn.Close()
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		s.mu.Lock()
		s.lines = append(s.lines, lines.Text())
		s.mu.Unlock()
		fmt.Fprintln(conn, lines.Text())
	}
}

func (s *server) heard() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.lines, " ")
}

func newLinkedServer(t *testing.T) (*server, *Link, func() net.Conn) {
	t.Helper()
	s := newServer(t)
	p, err := NewLink(t.Context(), s.listener.Addr().String(), LinkOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)

	return s, p, func() net.Conn {
		conn, err := net.Dial("tcp", p.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
}

// say sends a line and returns the answer, or "" if there is none in time.
func say(t *testing.T, conn net.Conn, line string, within time.Duration) string {
	t.Helper()
	fmt.Fprintln(conn, line)
	_ = conn.SetReadDeadline(time.Now().Add(within))
	answer, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(answer)
}

const moment = 100 * time.Millisecond

func TestLinkLosesReplies(t *testing.T) {
	t.Parallel()

	s, p, dial := newLinkedServer(t)
	conn := dial()
	if got := say(t, conn, "one", 5*time.Second); got != "one" {
		t.Fatalf("got %q, want one", got)
	}

	p.Set(Pass, Vanish)
	if got := say(t, conn, "two", moment); got != "" {
		t.Errorf("got %q, want nothing", got)
	}
	await.True(t, 10*time.Second, "the request arrives", func() bool { return s.heard() == "one two" })
	awaitLoss(t, p)

	p.Heal()
	_ = conn.SetReadDeadline(time.Now().Add(5 * time.Second))
	if n, err := conn.Read(make([]byte, 10)); err == nil {
		t.Errorf("read %d bytes of a connection that has lost something, want it broken", n)
	}

	if got := say(t, dial(), "three", 5*time.Second); got != "three" {
		t.Errorf("got %q over a new connection, want three", got)
	}
}

// Bytes that a link drops in the mode Vanish never arrive. The server sees a
// closed connection only after the link is repaired.
func TestLinkLosesRequests(t *testing.T) {
	t.Parallel()

	s, p, dial := newLinkedServer(t)
	conn := dial()
	say(t, conn, "one", 5*time.Second)

	p.Set(Vanish, Pass)
	if got := say(t, conn, "two", moment); got != "" {
		t.Errorf("got %q, want nothing", got)
	}
	awaitLoss(t, p)

	conn.Close()
	p.Set(Pass, Pass)
	await.True(t, 10*time.Second, "the end is read", func() bool { return pairsOf(p) == 1 })

	p.Heal()
	await.True(t, 10*time.Second, "the connection is gone", func() bool { return pairsOf(p) == 0 })
	if got := s.heard(); got != "one" {
		t.Errorf("the server heard %q, want one", got)
	}
}

// awaitLoss waits until the link has dropped bytes. It looks at its mode only
// when it has read them, so an earlier repair would let them pass.
func awaitLoss(t *testing.T, l *Link) {
	t.Helper()
	await.True(t, 10*time.Second, "bytes are dropped", func() (lost bool) {
		l.proxy.Each(func(c *pair) { lost = lost || c.hasLostBytes() })
		return lost
	})
}

func pairsOf(l *Link) (n int) {
	l.proxy.Each(func(*pair) { n++ })
	return n
}

// The clock is fake, because a link that stalls reads bytes in a later mode, or
// drops them for being late.
func TestLinkIsSlowInOrder(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		s, p := new(server), new(Link)
		conn, fromClient := net.Pipe()
		toServer, accepted := net.Pipe()
		c := &pair{link: p, client: fromClient, server: toServer}

		var wg sync.WaitGroup
		defer wg.Wait()
		defer c.Cut()
		wg.Go(c.Carry)
		wg.Go(func() { s.serve(accepted) })
		say(t, conn, "one", 5*time.Second)

		p.Set(Slow, Pass)
		begin := time.Now()
		say(t, conn, "two", moment)
		p.Set(Pass, Pass)
		say(t, conn, "three", moment)

		await.True(t, 10*time.Second, "all arrives", func() bool { return s.heard() == "one two three" })
		if took := time.Since(begin); took < slowDelay {
			t.Errorf("it arrived after %s, want at least %s", took, slowDelay)
		}
	})
}

// A link's latency applies in both directions, and outlasts a fault.
func TestLinkKeepsItsLatency(t *testing.T) {
	t.Parallel()

	s, p, _ := newLinkedServer(t)
	p.SetLatency(10*time.Millisecond, 20*time.Millisecond)
	p.Set(Slow, Slow)
	p.Heal()

	synctest.Test(t, func(t *testing.T) {
		conn, fromClient := net.Pipe()
		toServer, accepted := net.Pipe()
		c := &pair{link: p, client: fromClient, server: toServer}

		var wg sync.WaitGroup
		defer wg.Wait()
		defer c.Cut()
		wg.Go(c.Carry)
		wg.Go(func() { s.serve(accepted) })

		begin := time.Now()
		got := say(t, conn, "one", time.Second)
		if took := time.Since(begin); got != "one" || took != 30*time.Millisecond {
			t.Errorf("got %q after %s, want one after 30ms", got, took)
		}
	})
}

func TestLinkRefuses(t *testing.T) {
	t.Parallel()

	_, p, dial := newLinkedServer(t)
	conn := dial()
	say(t, conn, "one", 5*time.Second)

	p.Refuse()
	isBroken := func(name string, conn net.Conn) {
		_ = conn.SetReadDeadline(time.Now().Add(5 * time.Second))
		if _, err := conn.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
			t.Errorf("%s connection: got %v, want it broken", name, err)
		}
	}
	isBroken("open", conn)
	if another, err := net.Dial("tcp", p.Addr()); err == nil { // the connection may be closed before Dial returns
		defer another.Close()
		isBroken("new", another)
	}

	p.Heal()
	if got := say(t, dial(), "two", 5*time.Second); got != "two" {
		t.Errorf("got %q, want two", got)
	}
}

// If the server stops reading, bytes for it are dropped, and never arrive late.
func TestLinkHoldsNothing(t *testing.T) {
	t.Parallel()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	p, err := NewLink(t.Context(), l.Addr().String(), LinkOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	conn, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	deaf, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer deaf.Close()

	_ = conn.SetWriteDeadline(time.Now().Add(30 * time.Second))
	for err == nil {
		_, err = conn.Write(make([]byte, 1<<20))
	}
	if strings.Contains(err.Error(), "timeout") {
		t.Error("the connection stands for 30 s, want it broken after one")
	}
}

// The server echoes each frame, like a name server that names one broker.
func TestLinkCountsCallsAndRedirects(t *testing.T) {
	t.Parallel()

	s, broker, _ := newLinkedServer(t)
	var calls atomic.Int64
	l, err := NewLink(t.Context(), s.listener.Addr().String(), LinkOptions{Rewrite: Redirect([]*Link{broker}), Calls: &calls})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	conn, err := net.Dial("tcp", l.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	naming := func(addr string) string { return frame("head", `{"0":"`+addr+`"}`+"\n") }
	fmt.Fprint(conn, strings.Repeat(naming(s.listener.Addr().String()), 3))

	want := strings.Repeat(naming(broker.Addr()), 3)
	got := make([]byte, len(want))
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if got := calls.Load(); got != 3 {
		t.Errorf("got %d calls, want 3", got)
	}
}

func frame(header, body string) string {
	return string([]byte{0, 0, 0, byte(4 + len(header) + len(body)), 1, 0, 0, byte(len(header))}) + header + body
}

func TestFramesAreRewritten(t *testing.T) {
	t.Parallel()

	in := strings.NewReader(frame("head", "at 10.0.0.1:5") + frame("h", ""))
	longer := func(body []byte) []byte {
		return []byte(strings.ReplaceAll(string(body), "10.0.0.1:5", "127.0.0.1:55555"))
	}

	for _, want := range []string{frame("head", "at 127.0.0.1:55555"), frame("h", "")} {
		got, err := readFrame(in, longer)
		if err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}

	if _, err := readFrame(in, longer); err != io.EOF {
		t.Errorf("got %v at the end, want EOF", err)
	}
	if _, err := readFrame(strings.NewReader("GET / HTTP/1.1\r\n"), longer); err == nil {
		t.Error("got no error for what is no frame")
	}
}

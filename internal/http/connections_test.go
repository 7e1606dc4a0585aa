package http_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	httpapi "github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/ca"
)

const getHealth = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"

// exchange sends a request on a connection, and returns the status of the answer.
func exchange(t testing.TB, conn net.Conn, request string) int {
	t.Helper()
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatalf("sending: %v", err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("reading the answer: %v", err)
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}

func TestConnectionsAreBounded(t *testing.T) {
	h := setup(t)
	entered, release := make(chan bool), make(chan bool)
	h.flow.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) {
		entered <- true
		<-release
		return delivered(r), nil
	}
	s := serveHarness(t, h, 3)
	idle, longer := s.dial(t), s.dial(t)
	for i, conn := range []net.Conn{longer, idle} { // the server notes that a connection is idle some time after the answer
		exchange(t, conn, getHealth)
		await.True(t, 10*time.Second, "an idle connection", func() bool { return s.idled.Load() > int64(i) })
	}
	busy := s.dial(t)
	answered := make(chan int, 3)
	go func() { answered <- exchange(t, busy, postRaw("", order)) }()
	<-entered

	// A fourth connection takes the place of the one that has been idle for longest.
	fourth := s.dial(t)
	if got := exchange(t, fourth, getHealth); got != http.StatusOK {
		t.Errorf("got %d, want 200", got)
	}
	if n, err := longer.Read(make([]byte, 1)); err != io.EOF { //nolint:errorlint // io.Reader returns io.EOF unwrapped
		t.Errorf("the longest idle connection: got %d bytes and %v, want its end", n, err)
	}
	// Two more connections replace the idle ones, and stay busy with long requests.
	for range 2 {
		conn := s.dial(t)
		go func() { answered <- exchange(t, conn, postRaw("", order)); _ = conn.Close() }()
		<-entered
	}
	if got := s.gauge(t, "txsvc_connections_evicted_total"); got != 3 {
		t.Errorf("%.0f were closed, want 3", got)
	}

	// Now no connection is idle, so the next one waits until one ends.
	waits, got := s.dial(t), make(chan int, 1)
	go func() { got <- exchange(t, waits, getHealth) }()
	select {
	case <-got:
		t.Error("a fourth connection was served")
	case <-time.After(100 * time.Millisecond): // a fixed wait, because no event shows that the connection is still waiting
	}
	close(release)
	for range 3 {
		if status := <-answered; status != http.StatusCreated {
			t.Errorf("a request in flight: got %d, want 201", status)
		}
	}
	if status := <-got; status != http.StatusOK {
		t.Errorf("the one that waited: got %d, want 200", status)
	}
}

// TestUnusedConnections: a connection without a first request is kept as long as an idle one, because a client's pool may hold
// it. Timing.HeaderWithin applies only from the first byte on. At the connection limit, the unused connection is closed first.
func TestUnusedConnections(t *testing.T) {
	authority := ca.New(t)
	certificate := authority.Issue(t, "server", "127.0.0.1").Certificate(t)
	for name, change := range map[string]func(*txn.Timing, *httpapi.Transport){
		"plain": func(*txn.Timing, *httpapi.Transport) {},
		"TLS": func(_ *txn.Timing, transport *httpapi.Transport) {
			transport.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := serveHarness(t, setup(t), 2, func(timing *txn.Timing, transport *httpapi.Transport) {
				timing.HeaderWithin = 2 * time.Second // generous, because a busy machine may be slow to send a header
				change(timing, transport)
			})
			dial := func() net.Conn {
				conn := s.dial(t)
				if name == "TLS" {
					over := tls.Client(conn, &tls.Config{RootCAs: authority.Pool(), ServerName: "127.0.0.1"})
					if err := over.Handshake(); err != nil { //nolint:noctx // the connection has a deadline
						t.Fatal(err)
					}
					return over
				}
				return conn
			}
			unused, slow := dial(), s.dial(t)
			if _, err := io.WriteString(slow, "\x16\x03"); err != nil { // the first bytes of a TLS handshake, which no HTTP method begins with
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, slow); err != nil {
				t.Fatalf("what is not whole: got %v, want the connection's end", err)
			}
			if got := exchange(t, unused, getHealth); got != http.StatusOK { // still open, although it is older than the connection that timed out
				t.Errorf("a connection's first request: got %d, want 200", got)
			}
			_ = unused.Close() // left open, it would become idle at an unknown time and disturb the next steps
			await.True(t, 10*time.Second, "the end of the connection", func() bool { return s.gauge(t, "txsvc_connections") == 0 })
			for range 2 {
				unused = dial()
			}
			if got := exchange(t, dial(), getHealth); got != http.StatusOK {
				t.Errorf("got %d, want 200", got)
			}
			if got := exchange(t, unused, getHealth); got != http.StatusOK {
				t.Errorf("got %d, want 200", got)
			}
			if got := s.gauge(t, "txsvc_connections_evicted_total"); got != 1 {
				t.Errorf("%.0f were closed, want 1", got)
			}
		})
	}
}

// TestSlowClientsAreBounded: a thousand clients begin to send large bodies, and then stop.
func TestSlowClientsAreBounded(t *testing.T) {
	s := serveHarness(t, setupMany(t), 2000, func(timing *txn.Timing, _ *httpapi.Transport) { timing.BodyWithin = 15 * time.Second })
	goroutines := s.goroutines(t)
	before := heap()
	const clients, part = 1000, 300 << 10
	head := fmt.Sprintf("POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n", limit)
	request := []byte(head + strings.Repeat("[", part))
	var all sync.WaitGroup
	var mu sync.Mutex
	statuses := make(map[int]int)
	for range clients {
		conn := s.dial(t)
		all.Go(func() {
			defer conn.Close()
			go func() { _, _ = conn.Write(request) }()
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Errorf("reading the answer: %v", err)
				return
			}
			response.Body.Close()
			mu.Lock()
			statuses[response.StatusCode]++
			mu.Unlock()
		})
	}
	await.True(t, time.Minute, "the bodies to be as many as may be", func() bool { return s.gauge(t, "txsvc_bodies_bytes") > 100<<20 })
	if grown := heap() - before; grown > 512<<20 {
		t.Errorf("%d slow clients take %d MiB, want at most 512", clients, grown>>20)
	}
	small := s.dial(t)
	if got := exchange(t, small, postRaw("", order)); got != http.StatusCreated {
		t.Errorf("a small request beside them: got %d, want 201", got)
	}
	_ = small.Close()
	all.Wait()
	if statuses[http.StatusServiceUnavailable] == 0 || statuses[http.StatusBadRequest] == 0 || statuses[http.StatusServiceUnavailable]+statuses[http.StatusBadRequest] != clients {
		t.Errorf("got %v, want some refused (503), and the others to have taken too long (400)", statuses)
	}
	s.settled(t, goroutines)
	if grown := heap() - before; grown > 64<<20 {
		t.Errorf("%d MiB are left", grown>>20)
	}
}

func heap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func withH2C(_ *txn.Timing, transport *httpapi.Transport) { transport.H2C = true }

// h2 is an HTTP/2 connection on which a test writes frames.
type h2 struct {
	*http2.Framer
	conn   net.Conn
	stream uint32
}

func (s *served) h2(t *testing.T) *h2 {
	t.Helper()
	conn := s.dial(t)
	_, _ = io.WriteString(conn, http2.ClientPreface)
	c := &h2{http2.NewFramer(conn, conn), conn, 1}
	if err := c.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	return c
}

// begin opens a stream with the header of a POST.
func (c *h2) begin() error {
	var block bytes.Buffer
	e := hpack.NewEncoder(&block)
	for _, f := range [][2]string{{":method", "POST"}, {":path", "/v1/orders"}, {":scheme", "http"}, {":authority", "x"}, {"content-type", "application/json"}} {
		_ = e.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.stream, BlockFragment: block.Bytes(), EndHeaders: true})
	c.stream += 2
	return err
}

// await reads frames until it finds the wanted one or the connection ends.
func (c *h2) await(t *testing.T, want func(http2.Frame) bool) {
	t.Helper()
	for {
		f, err := c.ReadFrame()
		if err != nil {
			t.Fatalf("the frame did not come: %v", err)
		}
		if want(f) {
			return
		}
	}
}

func TestHTTP2WithoutTLS(t *testing.T) {
	s := serveHarness(t, setupMany(t), 10, withH2C)
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	client := &http.Client{Transport: &http.Transport{Protocols: &protocols}}
	defer client.CloseIdleConnections()
	response, err := client.Post("http://"+s.address+"/v1/orders", "application/json", strings.NewReader(order)) //nolint:noctx // a test
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusCreated || response.ProtoMajor != 2 {
		t.Errorf("got %d over %s, want 201 over HTTP/2", response.StatusCode, response.Proto)
	}
	if got := exchange(t, s.dial(t), postRaw("", order)); got != http.StatusCreated {
		t.Errorf("HTTP/1.1 on the same port: got %d, want 201", got)
	}
}

// TestStreamsAreBounded: an HTTP/2 connection has at most a hundred requests in flight.
func TestStreamsAreBounded(t *testing.T) {
	s := serveHarness(t, setupMany(t), 10, withH2C)
	c := s.h2(t)
	c.await(t, func(f http2.Frame) bool {
		settings, ok := f.(*http2.SettingsFrame)
		if !ok {
			return false
		}
		if most, _ := settings.Value(http2.SettingMaxConcurrentStreams); most != 100 {
			t.Errorf("got %d streams, want 100", most)
		}
		return true
	})
	_ = c.WriteSettingsAck()
	for range 101 {
		if err := c.begin(); err != nil {
			t.Fatal(err)
		}
	}
	c.await(t, func(f http2.Frame) bool {
		reset, ok := f.(*http2.RSTStreamFrame)
		return ok && reset.StreamID == 201 && (reset.ErrCode == http2.ErrCodeRefusedStream || reset.ErrCode == http2.ErrCodeProtocol)
	})
}

// TestRapidReset: a client that opens streams and resets them at once loses its connection, and nothing of it is left
// (CVE-2023-44487).
func TestRapidReset(t *testing.T) {
	s := serveHarness(t, setupMany(t), 10, withH2C)
	goroutines := s.goroutines(t)
	c := s.h2(t)
	gone := make(chan http2.ErrCode, 1)
	go func() {
		for {
			f, err := c.ReadFrame()
			if away, ok := f.(*http2.GoAwayFrame); ok {
				gone <- away.ErrCode
			}
			if err != nil {
				close(gone)
				return
			}
		}
	}()
	_ = c.WriteSettingsAck()
	most := 0
	for range 5_000 {
		if c.begin() != nil || c.WriteRSTStream(c.stream-2, http2.ErrCodeCancel) != nil {
			break // the server has closed the connection
		}
		most = max(most, runtime.NumGoroutine())
	}
	_ = c.conn.Close()
	for code := range gone {
		if code != http2.ErrCodeEnhanceYourCalm {
			t.Errorf("the connection ended with %s, want ENHANCE_YOUR_CALM", code)
		}
	}
	if most > goroutines+2*100 {
		t.Errorf("there were %d goroutines, %d before", most, goroutines)
	}
	s.settled(t, goroutines)
	if got := exchange(t, s.dial(t), getHealth); got != http.StatusOK {
		t.Errorf("afterwards: got %d, want 200", got)
	}
}

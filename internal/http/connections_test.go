package http_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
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
	entered := make(chan bool)
	release := make(chan bool)
	h.transactions.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) {
		entered <- true
		<-release
		return delivered(r), nil
	}

	s := serveHarness(t, h, 3)
	idle := s.dial(t)
	longer := s.dial(t)

	// The server records that a connection is idle some time after the answer.
	for i, conn := range []net.Conn{longer, idle} {
		exchange(t, conn, getHealth)
		await.True(t, 10*time.Second, "an idle connection", func() bool { return s.idleCount.Load() > int64(i) })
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
		go func() {
			answered <- exchange(t, conn, postRaw("", order))
			_ = conn.Close()
		}()
		<-entered
	}
	if got := s.gauge(t, "txsvc_connections_evicted_total"); got != 3 {
		t.Errorf("%.0f were closed, want 3", got)
	}

	// Now no connection is idle, so the next one waits until one ends.
	waits := s.dial(t)
	got := make(chan int, 1)
	go func() { got <- exchange(t, waits, getHealth) }()
	select {
	case <-got:
		t.Error("a fourth connection was served")
	// A fixed wait, because no event shows that the connection is still waiting.
	case <-time.After(100 * time.Millisecond):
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

func withH2C(_ *txn.Timing, transport *listener.Transport) { transport.H2C = true }

// h2 is an HTTP/2 connection on which a test writes frames.
type h2 struct {
	*http2.Framer
	conn   net.Conn
	stream uint32
}

func (s *testServer) h2(t *testing.T) *h2 {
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
	for _, f := range [][2]string{
		{":method", "POST"}, {":path", "/v1/orders"}, {":scheme", "http"}, {":authority", "x"},
		{"content-type", "application/json"},
	} {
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
	s := serveHarness(t, setupConcurrent(t), 10, withH2C)
	var protocols http.Protocols

	protocols.SetUnencryptedHTTP2(true)
	client := &http.Client{Transport: &http.Transport{Protocols: &protocols}}
	defer client.CloseIdleConnections()

	url := "http://" + s.address + "/v1/orders"
	response, err := client.Post(url, "application/json", strings.NewReader(order)) //nolint:noctx // a test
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

// TestStreamsAreBounded: an HTTP/2 connection has at most a hundred requests in
// flight.
func TestStreamsAreBounded(t *testing.T) {
	s := serveHarness(t, setupConcurrent(t), 10, withH2C)
	c := s.h2(t)

	c.await(t, func(f http2.Frame) bool {
		settings, ok := f.(*http2.SettingsFrame)
		if !ok {
			return false
		}
		if maximum, _ := settings.Value(http2.SettingMaxConcurrentStreams); maximum != 100 {
			t.Errorf("got %d streams, want 100", maximum)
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
		if !ok || reset.StreamID != 201 {
			return false
		}
		return reset.ErrCode == http2.ErrCodeRefusedStream || reset.ErrCode == http2.ErrCodeProtocol
	})
}

// TestRapidReset: a client that opens streams and resets them at once loses its
// connection, and nothing of it is left (CVE-2023-44487).
func TestRapidReset(t *testing.T) {
	s := serveHarness(t, setupConcurrent(t), 10, withH2C)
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
	maximum := 0
	for range 5_000 {
		if c.begin() != nil || c.WriteRSTStream(c.stream-2, http2.ErrCodeCancel) != nil {
			break // the server has closed the connection
		}
		maximum = max(maximum, runtime.NumGoroutine())
	}

	_ = c.conn.Close()
	for code := range gone {
		if code != http2.ErrCodeEnhanceYourCalm {
			t.Errorf("the connection ended with %s, want ENHANCE_YOUR_CALM", code)
		}
	}

	if maximum > goroutines+2*100 {
		t.Errorf("there were %d goroutines, %d before", maximum, goroutines)
	}

	s.awaitIdle(t, goroutines)
	if got := exchange(t, s.dial(t), getHealth); got != http.StatusOK {
		t.Errorf("afterwards: got %d, want 200", got)
	}
}

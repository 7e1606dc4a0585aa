package http_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
)

// testServer is the API behind the same server as in the real service.
type testServer struct {
	*harness
	address   string
	idleCount *atomic.Int64 // how often a connection has become idle after an answer
}

// setupConcurrent is like setup, but does not record requests, so that tests can send
// many concurrently.
func setupConcurrent(t testing.TB) *harness {
	h := setup(t)
	h.transactions.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) { return delivered(r), nil }
	return h
}

// serveHarness serves h on a local port until the test ends. maxConnections is the
// connection limit. Each change may adjust the timing and the transport.
func serveHarness(
	t testing.TB, h *harness, maxConnections int, change ...func(*txn.Timing, *listener.Transport),
) *testServer {
	t.Helper()

	timing := txn.DefaultTiming()
	transport := listener.Transport{}
	for _, change := range change {
		change(&timing, &transport)
	}

	config := h.config()
	h.registry = prometheus.NewRegistry()
	config.Registerer = h.registry
	config.Gatherer = h.registry
	config.Timing = timing
	h.handler = newHandler(t, config)

	transport.Connections = listener.NewConnections(maxConnections, timing.IdleTimeout, h.registry)
	socket, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // a test
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.Background())
	server := listener.NewServer(h.handler, transport, slog.New(slog.DiscardHandler), timing, shippedKinds())
	idleCount := new(atomic.Int64)
	track := server.ConnState
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		track(conn, state)
		if state == http.StateIdle {
			idleCount.Add(1)
		}
	}

	ended := make(chan error, 1)
	go func() {
		ended <- listener.Serve(ctx, server, transport.Connections.Listener(socket),
			listener.Stop{Timeout: time.Minute})
	}()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the server: %v", err)
		}
	})

	return &testServer{h, socket.Addr().String(), idleCount}
}

func (s *testServer) dial(t testing.TB) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", s.address) //nolint:noctx // a test
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

func (s *testServer) gauge(t testing.TB, name string) float64 {
	t.Helper()

	families, err := s.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, family := range families {
		if family.GetName() == name {
			m := family.GetMetric()[0]
			return m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}

	t.Fatalf("no metric %s", name)
	return 0
}

// goroutines returns the number of goroutines while the server only waits for
// connections.
func (s *testServer) goroutines(t testing.TB) int {
	t.Helper()

	conn := s.dial(t)
	_, _ = io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	_, _ = io.Copy(io.Discard, conn)
	_ = conn.Close()

	await.True(t, time.Minute, "no connection", func() bool { return s.gauge(t, "txsvc_connections") == 0 })
	return runtime.NumGoroutine()
}

// awaitIdle waits until all connections and goroutines of the test's requests
// have ended, and checks that no body is counted.
func (s *testServer) awaitIdle(t testing.TB, goroutines int) {
	t.Helper()

	await.True(t, time.Minute, "no connection", func() bool { return s.gauge(t, "txsvc_connections") == 0 })
	await.True(t, time.Minute, "as many goroutines as before", func() bool {
		return runtime.NumGoroutine() <= goroutines
	})

	if held := s.gauge(t, "txsvc_bodies_bytes"); held != 0 {
		t.Errorf("%.0f bytes of bodies are still counted", held)
	}
}

func compressed(parts ...string) string {
	var b bytes.Buffer
	for _, part := range parts {
		w := gzip.NewWriter(&b)
		_, _ = io.WriteString(w, part)
		_ = w.Close()
	}
	return b.String()
}

// postRaw returns a POST of an order with further header lines. It adds the
// Content-Length.
func postRaw(header, body string) string {
	return fmt.Sprintf("POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"+
		"%sContent-Length: %d\r\n\r\n%s", header, len(body), body)
}

const gzipped = "Content-Encoding: gzip\r\n"

type hostileRequest struct {
	name, request string
	status        int
	body          string
	closes        bool
}

// hostile returns malformed requests, and for each the status of the answer, a
// part of its body, and whether the connection is closed afterwards. Status 0:
// the connection is closed without an answer.
func hostile() []hostileRequest {
	return []hostileRequest{
		{
			"two lengths that differ",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 33\r\n" +
				"Content-Length: 34\r\n\r\n" + order,
			400,
			"",
			true,
		},
		{"the same length twice", postRaw("Content-Length: 33\r\n", order), 201, "committed", false},
		{
			"a length and chunks",
			postRaw("Transfer-Encoding: chunked\r\n", "21\r\n"+order+"\r\n0\r\n\r\n"),
			201,
			"committed",
			false,
		},
		{
			"a length and other chunks",
			postRaw("Transfer-Encoding: chunked\r\n", "0\r\n\r\n"),
			400,
			"a JSON object is required",
			false,
		},
		{"chunks twice", postRaw("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", order), 501, "", true},
		{"an unknown transfer encoding", postRaw("Transfer-Encoding: xchunked\r\n", order), 501, "", true},
		{"gzip as a transfer encoding", postRaw("Transfer-Encoding: gzip, chunked\r\n", order), 501, "", true},
		{
			"a space before the colon",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Length : 33\r\n\r\n" + order,
			400,
			"",
			true,
		},
		{"a negative length", "POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", 400, "", true},
		{
			"a length with a sign",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Length: +33\r\n\r\n" + order,
			400,
			"",
			true,
		},
		{
			"a length without end",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\n",
			400,
			"",
			true,
		},
		{"no host", "GET /healthz HTTP/1.1\r\n\r\n", 400, "", true},
		{"two hosts", "GET /healthz HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", 400, "", true},
		{"a zero byte in a header", "GET /healthz HTTP/1.1\r\nHost: x\r\nA: b\x00c\r\n\r\n", 400, "", true},
		{"a header without a name", "GET /healthz HTTP/1.1\r\nHost: x\r\n: c\r\n\r\n", 400, "", true},
		{
			"a large header",
			"GET /healthz HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("x", 80<<10) + "\r\n\r\n",
			431,
			"",
			true,
		},
		{
			"many headers",
			"GET /healthz HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("A: b\r\n", 20_000) + "\r\n",
			431,
			"",
			true,
		},
		{"a long path", "GET /" + strings.Repeat("x", 80<<10) + " HTTP/1.1\r\nHost: x\r\n\r\n", 431, "", true},
		{"an unknown version", "GET /healthz HTTP/3.1\r\nHost: x\r\n\r\n", 505, "", true},
		{"HTTP/2 where it is not spoken", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 404, "not_found", true},
		{
			"TLS where it is not spoken",
			"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + strings.Repeat("\x00", 32) + "\r\n\r\n",
			400,
			"",
			true,
		},
		{"an unknown method", "BREW /v1/orders HTTP/1.1\r\nHost: x\r\n\r\n", 405, "method_not_allowed", false},
		{"another expectation", postRaw("Expect: a miracle\r\n", order), 417, "", true},
		{
			"a chunk without a size",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n" +
				"Transfer-Encoding: chunked\r\n\r\nxyz\r\n",
			400,
			"could not be read to its end",
			true,
		},
		{
			"chunks that are nearly nothing but extensions",
			"POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n" +
				"Transfer-Encoding: chunked\r\n\r\n" +
				strings.Repeat("1;"+strings.Repeat("x", 1000)+"\r\n{\r\n", 1000),
			400,
			"could not be read to its end",
			true,
		},
		{
			"nested too deep",
			postRaw("", `{"shard_key":"acme","payload":`+strings.Repeat("[", 100_000)),
			400,
			"nested more than 128 levels deep",
			false,
		},
		{
			"numbers that are large when written out",
			postRaw("", `{"shard_key":"acme","payload":[`+strings.Repeat("1e131071,", 1000)+"1]}"),
			400,
			"too many digits",
			false,
		},
		{"gzip", postRaw(gzipped, compressed(order)), 201, "committed", false},
		{"gzip by its old name", postRaw("Content-Encoding: X-GZIP\r\n", compressed(order)), 201, "committed", false},
		{"a gzip bomb", postRaw(gzipped, compressed(strings.Repeat(" ", 20<<20))), 413, "payload_too_large", false},
		{"a gzip bomb at the limit", postRaw(gzipped, compressed(bodyOf(bodyLimit))), 201, "committed", false},
		{
			"a gzip bomb beyond the limit",
			postRaw(gzipped, compressed(bodyOf(bodyLimit+1))),
			413,
			"payload_too_large",
			false,
		},
		{"truncated gzip", postRaw(gzipped, compressed(order)[:30]), 400, "not one whole gzip member", false},
		{
			"gzip without its checksum",
			postRaw(gzipped, strings.TrimSuffix(compressed(order),
				compressed(order)[len(compressed(order))-8:])+"12345678"),
			400,
			"not one whole gzip member",
			false,
		},
		{"no gzip", postRaw(gzipped, order), 400, "not one whole gzip member", false},
		{"an empty body as gzip", postRaw(gzipped, ""), 400, "not one whole gzip member", false},
		{
			"two gzip members",
			postRaw(gzipped, compressed(order[:10], order[10:])),
			400,
			"not one whole gzip member",
			false,
		},
		{"something after gzip", postRaw(gzipped, compressed(order)+"x"), 400, "not one whole gzip member", false},
		{"gzip twice", postRaw("Content-Encoding: gzip, gzip\r\n", order), 415, "one Content-Encoding", false},
		{"gzip in two fields", postRaw(gzipped+gzipped, order), 415, "one Content-Encoding", false},
		{"another encoding", postRaw("Content-Encoding: br\r\n", order), 415, "must be gzip", false},
	}
}

func TestHostileRequests(t *testing.T) {
	s := serveHarness(t, setupConcurrent(t), 1000)
	goroutines := s.goroutines(t)

	for _, test := range hostile() {
		t.Run(test.name, func(t *testing.T) { test.send(t, s) })
	}

	s.awaitIdle(t, goroutines)
}

// send sends the request on a new connection, and checks the answer.
func (test hostileRequest) send(t *testing.T, s *testServer) {
	conn := s.dial(t)
	defer conn.Close()

	go func() { _, _ = io.WriteString(conn, test.request) }() // the answer may come before everything is written
	reader := bufio.NewReader(conn)
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		if test.status != 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("reading the answer: %v", err)
		}
		return
	}

	text, _ := io.ReadAll(response.Body)
	response.Body.Close()
	if response.StatusCode != test.status || !strings.Contains(string(text), test.body) {
		t.Errorf("got %d %.300s, want %d and %q", response.StatusCode, text, test.status, test.body)
	}

	if !test.closes && response.Close {
		t.Error("the connection is closed")
	}
	if test.closes { // no part of the bad request is read as the next request
		if rest, err := io.ReadAll(reader); len(rest) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("after the answer: got %q, %v; want the end", rest, err)
		}
	}
}

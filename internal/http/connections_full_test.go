//go:build full || long

package http_test

import (
	"bufio"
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

	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/ca"
)

// TestUnusedConnections: a connection without a first request is kept as long
// as an idle one, because a client's pool may hold it. Timing.HeaderTimeout
// applies only from the first byte on. At the connection limit, the unused
// connection is closed first.
func TestUnusedConnections(t *testing.T) {
	authority := ca.New(t)
	certificate := authority.Issue(t, "server", "127.0.0.1").Certificate(t)

	for name, change := range map[string]func(*txn.Timing, *listener.Transport){
		"plain": func(*txn.Timing, *listener.Transport) {},
		"TLS": func(_ *txn.Timing, transport *listener.Transport) {
			transport.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := serveHarness(t, setup(t), 2, func(timing *txn.Timing, transport *listener.Transport) {
				timing.HeaderTimeout = 2 * time.Second // generous, because a busy machine may be slow to send a header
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

			unused := dial()
			slow := s.dial(t)
			// The first bytes of a TLS handshake, which no HTTP method begins with.
			if _, err := io.WriteString(slow, "\x16\x03"); err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, slow); err != nil {
				t.Fatalf("what is not whole: got %v, want the connection's end", err)
			}

			// Still open, although it is older than the connection that timed out.
			if got := exchange(t, unused, getHealth); got != http.StatusOK {
				t.Errorf("a connection's first request: got %d, want 200", got)
			}

			_ = unused.Close() // left open, it would become idle at an unknown time and disturb the next steps
			await.True(t, 10*time.Second, "the end of the connection", func() bool {
				return s.gauge(t, "txsvc_connections") == 0
			})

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

// TestSlowClientsAreBounded: a thousand clients begin to send large bodies, and
// then stop. No timeout ends them, because on a busy machine the first bodies
// would be gone before the last ones arrive.
func TestSlowClientsAreBounded(t *testing.T) {
	s := serveHarness(t, setupConcurrent(t), 2000, func(timing *txn.Timing, _ *listener.Transport) {
		timing.HeaderTimeout = time.Hour
		timing.BodyTimeout = time.Hour
	})
	goroutines := s.goroutines(t)
	before := heap()

	const clients, part = 1000, 300 << 10
	head := fmt.Sprintf("POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\n\r\n", bodyLimit)
	request := []byte(head + strings.Repeat("[", part))

	var writers sync.WaitGroup
	slow := make([]net.Conn, clients)
	for i := range slow {
		slow[i] = s.dial(t)
		_ = slow[i].SetDeadline(time.Time{})
		writers.Go(func() { _, _ = slow[i].Write(request) }) // a failure shows in the answer
	}
	writers.Wait()

	await.True(t, time.Minute, "the bodies to be as many as may be", func() bool {
		return s.gauge(t, "txsvc_bodies_bytes") > 100<<20
	})
	if grown := heap() - before; grown > 512<<20 {
		t.Errorf("%d slow clients take %d MiB, want at most 512", clients, grown>>20)
	}

	small := s.dial(t)
	if got := exchange(t, small, postRaw("", order)); got != http.StatusCreated {
		t.Errorf("a small request beside them: got %d, want 201", got)
	}
	_ = small.Close()

	statuses := make(map[int]int)
	for _, conn := range slow {
		statuses[breakOff(t, conn)]++
	}
	if statuses[http.StatusServiceUnavailable] == 0 || statuses[http.StatusBadRequest] == 0 ||
		statuses[http.StatusServiceUnavailable]+statuses[http.StatusBadRequest] != clients {
		t.Errorf("got %v, want some refused (503), and the others incomplete (400)", statuses)
	}

	s.awaitIdle(t, goroutines)
	if grown := heap() - before; grown > 64<<20 {
		t.Errorf("%d MiB are left", grown>>20)
	}
}

// breakOff ends a request in the middle of its body, and returns the status of
// the answer.
func breakOff(t *testing.T, conn net.Conn) int {
	t.Helper()
	defer conn.Close()

	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}

	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("reading the answer: %v", err)
	}
	defer response.Body.Close()

	return response.StatusCode
}

func heap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

//go:build full || long

package http_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
)

// TestLongReconciliations: reconciliations outlast the server's deadlines, only
// a few run at once, and each way to interrupt a repair ends it and completes
// its audit record.
func TestLongReconciliations(t *testing.T) {
	const deadline = time.Second
	for _, how := range []string{"stop", "reload", "hang up"} {
		for _, http2 := range []bool{false, true} {
			t.Run(how+map[bool]string{true: " over HTTP2"}[http2], func(t *testing.T) {
				t.Parallel()

				h := setup(t)
				h.reconciler.reconcile = func(
					ctx context.Context, _ txn.Reconciliation, _ func(txn.Finding), progress func(txn.Reconciled),
				) (txn.Reconciled, error) {
					progress(txn.Reconciled{})
					<-ctx.Done()
					return txn.Reconciled{}, ctx.Err()
				}

				config := h.config()
				stopping := make(chan struct{})
				replaced := make(chan struct{})
				config.Registerer = prometheus.NewRegistry()
				config.Stopping = stopping
				config.Replaced = replaced
				h.handler = newHandler(t, config)

				server := httptest.NewUnstartedServer(h.handler)
				server.EnableHTTP2 = http2
				server.Config.WriteTimeout = deadline
				server.Config.ReadTimeout = deadline
				server.Config.IdleTimeout = time.Minute
				server.Config.ReadHeaderTimeout = time.Minute
				server.Config.ConnContext = handshakeEarly
				server.StartTLS()
				defer server.Close()

				var answers []io.ReadCloser
				for _, body := range []string{comparison, comparison, repair, repair} {
					response, err := server.Client().Post(server.URL+"/v1/reconciliations", "application/json",
						strings.NewReader(body))
					if err != nil || response.StatusCode != http.StatusOK {
						t.Fatalf("got %v (%v), want 200", response, err)
					}
					defer response.Body.Close()
					answers = append(answers, response.Body)
				}
				h.post("/v1/reconciliations", comparison).problem(http.StatusServiceUnavailable, "overloaded")

				var readers []*bufio.Reader
				for _, answer := range answers {
					lines := bufio.NewReader(answer)
					for range 3 { // the third line comes after two seconds
						if line, err := lines.ReadString('\n'); err != nil || !strings.HasPrefix(line, `{"progress":`) {
							t.Fatalf("got %q (%v), want progress", line, err)
						}
					}
					readers = append(readers, lines)
				}

				if how != "hang up" {
					close(map[string]chan struct{}{"stop": stopping, "reload": replaced}[how])
					for _, lines := range readers {
						if rest, err := io.ReadAll(lines); err != nil ||
							!strings.Contains(string(rest), "was interrupted") {
							t.Errorf("got %q (%v), want an error that says it was interrupted", rest, err)
						}
					}
				}

				for _, answer := range answers {
					answer.Close()
				}
				server.Close() // waits for the handlers

				await.Success(t, 10*time.Second, func() error {
					records, _ := h.audit.List(t.Context(), 0, "", 10)
					if len(records) != 2 || records[0].Outcome != access.OutcomeFailed ||
						records[1].Outcome != access.OutcomeFailed {
						return fmt.Errorf("got the audit records %+v, want two that failed", records)
					}
					return nil
				})
			})
		}
	}
}

// handshakeEarly completes the TLS handshake before net/http sets its
// deadlines. The server's shortest timeout would also limit the handshake, which
// can take longer on a busy machine.
func handshakeEarly(ctx context.Context, conn net.Conn) context.Context {
	_ = conn.(*tls.Conn).HandshakeContext(ctx) // net/http gets the same error
	return ctx
}

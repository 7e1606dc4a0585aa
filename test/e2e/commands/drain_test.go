//go:build full || long

package commands

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// balancer sends clients to the first service that is ready. Like a load
// balancer, it asks /readyz.
type balancer struct {
	services []*servicetest.Service
	to       atomic.Int32
	stop     chan struct{}
}

func (b *balancer) run() {
	for {
		response, err := http.Get(b.services[b.to.Load()].URL + "/readyz")
		if err == nil {
			_ = response.Body.Close()
		}
		if err != nil || response.StatusCode != http.StatusOK {
			b.to.Store(1)
			return
		}

		select {
		case <-b.stop:
			return
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// keepAlive is a client that keeps its connection as long as possible, and
// repeats no request.
type keepAlive struct {
	conn   net.Conn
	reader *bufio.Reader
	to     int // the service at the other end of the connection
}

// post posts an order, and returns the service that has accepted it.
func (k *keepAlive) post(b *balancer, id string) (int, error) {
	if k.conn == nil {
		k.to = int(b.to.Load())
		conn, err := net.Dial("tcp", strings.TrimPrefix(b.services[k.to].URL, "http://"))
		if err != nil {
			return k.to, fmt.Errorf("dialing service %d: %w", k.to, err)
		}
		k.conn = conn
		k.reader = bufio.NewReader(conn)
	}

	body := servicetest.Order(id, id)
	_, err := fmt.Fprintf(k.conn, "POST /v1/orders HTTP/1.1\r\nHost: localhost\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	if err != nil {
		return k.to, fmt.Errorf("writing to service %d: %w", k.to, err)
	}

	response, err := http.ReadResponse(k.reader, nil)
	if err != nil {
		return k.to, fmt.Errorf("reading from service %d: %w", k.to, err)
	}
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusCreated {
		return k.to, fmt.Errorf("service %d answered %d %s (%w)", k.to, response.StatusCode, text, err)
	}

	if response.Close {
		k.conn.Close()
		k.conn = nil
	}
	return k.to, nil
}

// TestDrain: behind a load balancer, clients with persistent connections do not
// notice that a service stops. After a second signal, the service stops at
// once.
func TestDrain(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	b := &balancer{stop: make(chan struct{}), services: []*servicetest.Service{
		e.Start("TXSVC_DRAIN_DELAY=5s").Ready(),
		e.Start("TXSVC_DRAIN_DELAY=60s", "TXSVC_SHUTDOWN_TIMEOUT=90s").Ready(),
	}}

	var polling, clients sync.WaitGroup
	polling.Go(b.run)

	var taken [2]atomic.Int32
	const load = 16
	for i := range load {
		clients.Go(func() {
			k := &keepAlive{}
			for n, after := 0, 0; after < 3; n++ { // until the second service has got some requests
				to, err := k.post(b, fmt.Sprintf("order-%d-%d", i, n))
				if err != nil {
					t.Error(err)
					return
				}
				taken[to].Add(1)
				after += to
			}
			if k.conn != nil {
				k.conn.Close()
			}
		})
	}

	first := b.services[0]
	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := taken[0].Load(); got < 4*load {
			return fmt.Errorf("%d requests were answered", got)
		}
		return nil
	})

	first.Signal(syscall.SIGTERM)
	clients.Wait()
	close(b.stop)
	polling.Wait()
	select {
	case <-first.Done:
		if !first.Cmd.ProcessState.Success() {
			t.Errorf("the service ended with %s", first.Cmd.ProcessState)
		}
	case <-time.After(servicetest.RecoverLimit):
		t.Fatal("the service did not end on SIGTERM")
	}

	second := b.services[1]
	second.Signal(syscall.SIGTERM)
	second.AwaitNotReady(`"name":"service","ok":false,"detail":"is stopping"`)
	second.MustPost("/v1/orders", servicetest.Order("while-draining", "k"), http.StatusCreated)
	got := e.CheckOrders(servicetest.RecoverLimit)
	want := int(taken[0].Load()+taken[1].Load()) + 1
	if got != want {
		t.Errorf("%d transactions are committed, want the %d that were answered", got, want)
	}

	second.Signal(syscall.SIGTERM)
	select {
	case <-second.Done:
	case <-time.After(30 * time.Second): // shorter than the drain delay
		t.Error("the service did not end at once on the second SIGTERM")
	}
}

//go:build full || long

package promises

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAtomicWhenClientHangsUp cuts off 300 requests at random moments: before,
// during and after their processing. Other requests are served meanwhile. Then
// it posts the same ids again to learn the outcome. The first two moments are
// chosen, so that both outcomes occur.
func TestAtomicWhenClientHangsUp(t *testing.T) {
	t.Parallel()
	const cut, concurrency = 300, 8
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	const incomplete, unanswered = 0, 1
	hangUp(s, strings.TrimSuffix(cutRequest(incomplete), "}"), func(net.Conn) {})
	hangUp(s, cutRequest(unanswered), func(net.Conn) {
		await.Success(t, servicetest.RecoverLimit, func() error {
			return e.DB.QueryRow(t.Context(), `SELECT FROM orders WHERE id = $1`, cutID(unanswered)).Scan()
		})
	})

	stop := make(chan struct{})
	var load, cuts sync.WaitGroup
	for i := range 4 {
		load.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				default:
					// The cut requests come faster than a busy machine serves them,
					// so the service may shed load.
					a, err := s.Post("/v1/orders", servicetest.Order(fmt.Sprintf("whole-%d-%d", i, n), "load"))
					if err != nil || a.HTTPStatus != http.StatusCreated && a.Code != "overloaded" {
						t.Errorf("got %s (%v), want a transaction", a.Raw, err)
					}
				}
			}
		})
	}

	next := make(chan int)
	for range concurrency {
		cuts.Go(func() {
			for i := range next {
				hangUpAtRandom(s, cutRequest(i))
			}
		})
	}
	for i := unanswered + 1; i < cut; i++ {
		next <- i
	}

	close(next)
	cuts.Wait()
	close(stop)
	load.Wait()

	s.Stop() // finishes the requests whose clients are gone
	s = e.Start().Ready()
	e.CheckOrders(servicetest.RecoverLimit)

	before := e.Committed()
	repeated := 0
	for i := range cut {
		_, was := before[cutID(i)]
		a := s.MustPost("/v1/orders", servicetest.Order(cutID(i), "cut"), http.StatusCreated)
		if a.State != "committed" || a.Replayed != was {
			t.Errorf("%s again: got %s, replayed %t; it had committed: %t", cutID(i), a.State, a.Replayed, was)
		}
		if was {
			repeated++
		}
	}

	t.Logf("%d of %d requests had committed", repeated, cut)
	for i, want := range map[int]bool{incomplete: false, unanswered: true} {
		if _, got := before[cutID(i)]; got != want {
			t.Errorf("%s had committed: got %t, want %t", cutID(i), got, want)
		}
	}

	e.CheckOrders(servicetest.RecoverLimit)
	s.Stop()
}

func cutID(i int) string { return fmt.Sprintf("cut-%d", i) }

func cutRequest(i int) string {
	body := strings.TrimSpace(servicetest.Order(cutID(i), "cut"))
	return fmt.Sprintf("POST /v1/orders HTTP/1.1\r\nHost: localhost\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

// hangUpAtRandom hangs up after a part of the request, some time after all of
// it, or after the answer's first byte.
func hangUpAtRandom(s *servicetest.Service, request string) {
	pause := rand.N(30 * time.Millisecond)
	switch rand.IntN(5) {
	case 0:
		request = request[:rand.IntN(len(request))]
	case 1:
		pause = servicetest.RecoverLimit
	}

	hangUp(s, request, func(conn net.Conn) {
		_ = conn.SetReadDeadline(time.Now().Add(pause))
		_, _ = conn.Read(make([]byte, 1)) // the answer may arrive before the pause ends
	})
}

// hangUp sends the text, and closes the connection when wait returns. It closes
// the connection in order (FIN) or not (RST).
func hangUp(s *servicetest.Service, text string, wait func(net.Conn)) {
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.URL, "http://"))
	if err != nil {
		s.T.Error(err)
		return
	}
	defer conn.Close()

	if rand.IntN(2) == 0 {
		_ = conn.(*net.TCPConn).SetLinger(0)
	}

	if _, err := conn.Write([]byte(text)); err != nil {
		s.T.Error(err)
		return
	}
	wait(conn)
}

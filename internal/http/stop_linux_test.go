package http_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	httpapi "github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/test/harness/await"
)

// TestStopAnswersEachConnection: clients open a connection for each request while the server stops, as nginx does. Each connection
// is either refused or answered, because a balancer must not repeat a request that it has sent.
func TestStopAnswersEachConnection(t *testing.T) {
	listener, err := httpapi.Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() {
		if err := httpapi.Serve(ctx, &http.Server{Handler: http.NotFoundHandler()}, listener, httpapi.Stop{Timeout: time.Minute}); err != nil {
			t.Error(err)
		}
	})
	var answered atomic.Int32
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for range 16 {
		all.Go(func() {
			for {
				response, err := client.Post("http://"+listener.Addr().String(), "", nil)
				if err != nil {
					if !errors.Is(err, syscall.ECONNREFUSED) {
						t.Errorf("got %v, want an answer or a refused connection", err)
					}
					return
				}
				response.Body.Close()
				answered.Add(1)
			}
		})
	}
	await.True(t, time.Minute, "answers", func() bool { return answered.Load() > 100 })
}

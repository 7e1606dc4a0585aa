package server

import (
	"context"
	nethttp "net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/http"
)

// reloader passes each request to the current [generation]. That generation
// finishes the request, even if the configuration is reloaded meanwhile. Only
// reconciliations are interrupted, because they would keep the old kinds in use
// for minutes.
type reloader struct {
	*process
	serverTimeout time.Duration // the time that the server allows for an answer; it fits the first generation
	closed        chan struct{} // closed when the server has stopped waiting for requests

	mu      sync.RWMutex
	current *generation
}

func newReloader(p *process, first *generation) *reloader {
	return &reloader{process: p, serverTimeout: first.requestTimeout, closed: make(chan struct{}), current: first}
}

// ServeHTTP implements http.Handler.
func (rl *reloader) ServeHTTP(w nethttp.ResponseWriter, r *nethttp.Request) {
	rl.mu.RLock()
	g := rl.current
	g.requests.Add(1)
	rl.mu.RUnlock()
	defer g.requests.Done()

	if g.requestTimeout > rl.serverTimeout { // the timeouts of a running server cannot change
		conn := nethttp.NewResponseController(w)
		end := time.Now().Add(g.requestTimeout)

		// These calls fail only if the connection is closed.
		_ = conn.SetReadDeadline(end)
		_ = conn.SetWriteDeadline(end)
	}

	g.handler.ServeHTTP(w, r)
}

// reloadFailure is true if the last reload of the configuration failed.
type reloadFailure struct{ atomic.Bool }

// check reports a refused configuration in /readyz.
func (r *reloadFailure) check() []http.Check {
	if !r.Load() {
		return nil
	}

	return []http.Check{
		degradingCheck("kinds", false,
			"the changed kinds file cannot be used; the service keeps the previous kinds, and the log has the error"),
	}
}

// reloadOnSignal reloads the configuration on each signal, until ctx is done. Then it
// closes the returned channel.
func (rl *reloader) reloadOnSignal(ctx context.Context) <-chan struct{} {
	ended := make(chan struct{})
	go func() {
		defer close(ended)

		for {
			select {
			case <-ctx.Done():
				return
			case <-rl.closed:
				return
			case <-rl.ReloadSignals:
			}

			if err := rl.reload(ctx); err != nil && ctx.Err() == nil {
				rl.reloadFailure.Store(true)
				rl.log.ErrorContext(ctx, "failed to reload the configuration; the changed kinds are not used",
					"error", err)
			}
		}
	}()

	return ended
}

// reload reads the configuration file again. After an error, the old configuration
// stays in use.
func (rl *reloader) reload(ctx context.Context) error {
	file, err := rl.ReadConfig(ctx)
	if err != nil {
		return err
	}
	plan, err := rl.planFor(file, rl.timing)
	if err != nil {
		return err
	}

	for _, warning := range file.Warnings {
		rl.log.WarnContext(ctx, "possible mistake in the configuration", "place", warning.String())
	}

	old := rl.current // no lock needed: only reload writes rl.current
	if err := refuseBrokenChanges(ctx, rl.db, old.plan, plan); err != nil {
		return err
	}

	next, err := rl.newGeneration(plan)
	if err != nil {
		return err
	}
	next.router.Inherit(old.router)
	rl.reloadFailure.Store(false)

	startCtx, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()
	if err := next.start(startCtx); err != nil {
		return err
	}

	rl.mu.Lock()
	rl.current = next
	rl.mu.Unlock()
	close(old.replaced)

	if rl.OnReload != nil {
		rl.OnReload(file)
	}

	added, removed, changed := file.Changes(old.plan.File)
	rl.log.InfoContext(ctx, "reloaded the configuration",
		"kinds", len(plan.Kinds), "added", added, "removed", removed, "changed", changed)

	rl.awaitRequests(old)
	if err := old.stop(ctx, time.Now()); err != nil {
		rl.log.WarnContext(ctx, "failed to stop the old generation after a reload", "error", err)
	}

	return nil
}

// awaitRequests waits until the generation's requests have ended, or the server has
// stopped waiting for them.
func (rl *reloader) awaitRequests(g *generation) {
	done := make(chan struct{})
	go func() {
		g.requests.Wait()
		close(done)
	}()

	select {
	case <-done:
	case <-rl.closed:
	}
}

// stop waits for reloadOnSignal to end, and then stops the current generation.
// The HTTP server must have stopped already.
func (rl *reloader) stop(ctx context.Context, reloadsDone <-chan struct{}, stopStart time.Time) error {
	close(rl.closed)
	<-reloadsDone
	return rl.current.stop(ctx, stopStart)
}

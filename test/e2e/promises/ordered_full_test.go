//go:build full || long

package promises

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOrderedWhenKilledAt: one of three replicas dies while all of them handle the
// same keys, with and without half messages. Package model kills processes at
// all other points.
func TestOrderedWhenKilledAt(t *testing.T) {
	t.Parallel()
	for point, kinds := range map[string][]string{
		"committed@3": {"half"}, "relay-sent@1": {"outbox", "outbox", "outbox", "half"},
	} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			e := e2e.WithCountedKinds(servicetest.NewEnv(t))
			e.UseDeadlines()
			dying := e.Start("TXSVC_FAILPOINT=" + point).Ready()
			replicas := append(e.Replicas(2), dying)

			created := e2e.Load(t, replicas, kinds, 5, 300)
			dying.AwaitDeath()

			e.Start().Ready()
			if got := e.CheckInOrder(60 * time.Second); got < created {
				t.Errorf("%d transactions are committed, %d were answered so", got, created)
			}
		})
	}
}

var (
	stuckTurns    = flag.Int("stuck-turns", 1, "how often a key is stuck in TestStuckKey")
	otherRequests = flag.Int("others", 200, "requests with other keys, each time before and meanwhile")
)

// TestStuckKey: a local transaction hangs. Requests with the same key wait, and
// together use one connection in each replica. When too many wait, more are
// refused. Requests with other keys are not affected. The log has their
// durations:
//
//	go test -run 'TestStuckKey$' -v ./test/e2e/promises -stuck-turns 10 -others 1000
func TestStuckKey(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.UseDeadlines()
	// The key is stuck until the other requests are done, however long a busy
	// machine needs for them.
	e.Config = e.WriteConfig(fmt.Sprintf(strings.Replace(e2e.CountedKinds, "timeout: 20s", "timeout: 1m", 1),
		e.Topic, e2e.CountSQL))
	replicas := e.Replicas(2)

	sent := 100
	created := e2e.Load(t, replicas, []string{"half", "outbox"}, 7, 100)

	var usual, meanwhile []time.Duration
	for turn := range *stuckTurns {
		done, took := e2e.TimedLoad(t, replicas, []string{"half", "outbox"}, 7, *otherRequests)
		usual = append(usual, took...)
		answered := whileStuck(e, replicas, turn, func() {
			var got int
			got, took = e2e.TimedLoad(t, replicas, []string{"half", "outbox"}, 7, *otherRequests)
			meanwhile = append(meanwhile, took...)
			if got < *otherRequests*9/10 { // on a loaded machine, some requests may time out
				t.Errorf("%d of %d requests with other keys were answered 201", got, *otherRequests)
			}
			done += got
		})

		sent += 2**otherRequests + 160
		created += done + answered
	}

	slices.Sort(usual)
	slices.Sort(meanwhile)
	p99 := func(took []time.Duration) time.Duration { return took[len(took)*99/100] }
	t.Logf("other keys: p50 %s, p99 %s; before p50 %s, p99 %s; %.2f times",
		meanwhile[len(meanwhile)/2], p99(meanwhile), usual[len(usual)/2],
		p99(usual), float64(p99(meanwhile))/float64(p99(usual)))

	if got := e.CheckInOrder(servicetest.RecoverLimit); got < created || got > sent {
		t.Errorf("%d transactions are committed, %d of %d were answered so", got, created, sent)
	}
}

// whileStuck sends 160 requests of one key, of which the first one hangs, and
// meanwhile calls do. It returns how many of the 160 have committed in the end.
func whileStuck(e *servicetest.Env, replicas []*servicetest.Service, turn int, do func()) (created int) {
	e.T.Helper()
	release := e.Hold("stuck")
	defer release()

	var wg sync.WaitGroup
	var mu sync.Mutex
	answers := make(map[int]int)
	for i := range 160 {
		wg.Go(func() {
			a, err := replicas[i%2].Post("/v1/transactions",
				e2e.CountedRequest("held", fmt.Sprintf("held-%d-%d", turn, i), "stuck"))
			if err != nil {
				e.T.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			answers[a.HTTPStatus]++
		})
	}

	await.Success(e.T, 15*time.Second, func() error { // of each replica's 80 requests, 65 wait and 15 are refused
		mu.Lock()
		defer mu.Unlock()
		if got := answers[http.StatusTooManyRequests]; got != 30 {
			return fmt.Errorf("%d requests were refused, want 30", got)
		}
		return nil
	})

	// The first request of a replica may still be sending its half message.
	await.Success(e.T, 10*time.Second, func() error {
		var waiting int
		err := e.DB.QueryRow(e.T.Context(), `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
			AND application_name = 'txsvc' AND wait_event_type = 'Lock'`).Scan(&waiting)
		if err != nil || waiting != 2 {
			return fmt.Errorf("%d connections wait for the stuck key, want one of each replica (%w)", waiting, err)
		}
		return nil
	})

	do()
	release()
	wg.Wait()

	if answers[http.StatusCreated] != 130 {
		e.T.Errorf("got %v, want 130 answers 201", answers)
	}
	return answers[http.StatusCreated]
}

// TestStuckKeyTimesOut: requests behind a hung transaction are answered within
// the kind's timeout, and change nothing.
func TestStuckKeyTimesOut(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.UseDeadlines()
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  held: {topic: %s, ordered: true, timeout: 2s, local: {sql: "SELECT pg_advisory_xact_lock(hashtext(@shard_key)); %s"}}
`, e.Topic, e2e.CountSQL))
	replicas := e.Replicas(2)

	release := e.Hold("stuck")
	defer release()
	var wg sync.WaitGroup
	for i := range 10 {
		wg.Go(func() {
			a, err := replicas[i%2].Post("/v1/transactions", e2e.CountedRequest("held", fmt.Sprint("held-", i), "stuck"))
			if err != nil || a.HTTPStatus != http.StatusServiceUnavailable {
				t.Errorf("got %d %s (%v), want 503", a.HTTPStatus, a.Raw, err)
			}
		})
	}
	wg.Wait()

	release()
	for i := range 10 {
		// On a busy machine, a request can miss the kind's timeout without a
		// hung transaction.
		await.Success(t, servicetest.ReadyTimeout, func() error {
			a, err := replicas[i%2].Post("/v1/transactions", e2e.CountedRequest("held", fmt.Sprint("held-", i), "stuck"))
			if err == nil && a.HTTPStatus == http.StatusServiceUnavailable {
				return fmt.Errorf("got %s, want 201", a.Raw)
			}
			if err != nil || a.HTTPStatus != http.StatusCreated {
				t.Fatalf("got %d %s (%v), want 201", a.HTTPStatus, a.Raw, err)
			}
			return nil
		})
	}

	if got := e.CheckInOrder(servicetest.RecoverLimit); got != 10 {
		t.Errorf("%d transactions are committed, want 10", got)
	}
}

// TestOrderedInBrokerOutage: the broker is killed while three replicas handle
// few keys. The fault suite tests all other outages with the same kinds.
func TestOrderedInBrokerOutage(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e2e.WithCountedKinds(e)
	replicas := e.Replicas(3)
	created := e2e.Load(t, replicas, []string{"half", "outbox", "fallback"}, 5, 100)

	done := make(chan int)
	go func() { done <- e2e.Load(t, replicas, []string{"half", "outbox", "fallback"}, 5, 300) }()
	stack.Broker(0).Kill()
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Error(err)
	}

	created += <-done
	replicas[0].Ready()
	if got := e.CheckInOrder(60 * time.Second); got < created || got < 100 {
		t.Errorf("%d transactions are committed, %d were answered so", got, created)
	}
}

//go:build full || long

package promises

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var (
	outageLength = flag.Duration("gone", 8*time.Second,
		"how long the dependency is gone in TestBoundedWhileBrokerIsGone and TestBoundedWhileDatabaseIsGone")
	outageRate        = flag.Int("gone-rate", 40, "requests a second meanwhile")
	outagePayloadSize = flag.Int("gone-size", 8<<10, "bytes of each payload")
)

// outage is a way in which a dependency can fail and come back.
type outage struct {
	begin, end func(*testing.T, *devstack.Process)
}

// silentOutage is an outage in which connections stay open, but nothing answers.
var silentOutage = outage{
	func(_ *testing.T, p *devstack.Process) { p.Pause() },
	func(_ *testing.T, p *devstack.Process) { p.Resume() },
}

// usage has the resources that a process uses at one moment.
type usage struct {
	live       float64 // bytes on the heap after the last garbage collection, and stacks
	resident   float64 // bytes
	goroutines float64
	inFlight   float64
}

// usageOf reads the metrics of the process.
func usageOf(s *servicetest.Service) usage {
	_, text := s.Page("/metrics")
	return usage{
		// The next garbage collection begins when the heap is twice as large (GOGC).
		live:       servicetest.SumOf(s.T, text, "go_memstats_next_gc_bytes ") / 2,
		resident:   servicetest.SumOf(s.T, text, "process_resident_memory_bytes "),
		goroutines: servicetest.SumOf(s.T, text, "go_goroutines "),
		inFlight:   servicetest.SumOf(s.T, text, "txsvc_in_flight "),
	}
}

func (u usage) String() string {
	return fmt.Sprintf("live %.1f MiB, resident %.1f MiB, %.0f goroutines, %.0f in flight",
		u.live/(1<<20), u.resident/(1<<20), u.goroutines, u.inFlight)
}

// watchService collects samples until this time. It returns at least one.
func watchService(s *servicetest.Service, until time.Time) (samples []usage) {
	for len(samples) == 0 || time.Now().Before(until) {
		samples = append(samples, usageOf(s))
		time.Sleep(min(time.Until(until), 500*time.Millisecond)) // at most half a second between two samples
	}
	return samples
}

// median returns the median of each value over all samples.
func median(samples []usage) usage {
	of := func(value func(usage) float64) float64 {
		values := make([]float64, len(samples))
		for i, u := range samples {
			values[i] = value(u)
		}
		slices.Sort(values)
		return values[len(values)/2]
	}

	return usage{
		live:       of(func(u usage) float64 { return u.live }),
		resident:   of(func(u usage) float64 { return u.resident }),
		goroutines: of(func(u usage) float64 { return u.goroutines }),
		inFlight:   of(func(u usage) float64 { return u.inFlight }),
	}
}

// maxClaimedHeap is an upper bound, in bytes, on the heap for the messages that the
// outbox claims at once, however many wait.
const maxClaimedHeap = 48 << 20

// assertNoLeak checks that goroutines have not leaked. It allows four more for each
// request in flight at the peak, plus 100.
func (u usage) assertNoLeak(t *testing.T, before usage, samples []usage) {
	t.Helper()
	maxInFlight := 0.0
	for _, s := range samples {
		maxInFlight = max(maxInFlight, s.inFlight)
	}

	if u.goroutines > before.goroutines+4*maxInFlight+100 {
		t.Errorf("%.0f goroutines became %.0f, with %.0f requests in flight at most",
			before.goroutines, u.goroutines, maxInFlight)
	}
}

// largeRequest returns a request with a large payload, for one of e2e.CountedKinds.
func largeRequest(kind, id, key string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"id": %[2]q, "filling": %q}}`,
		kind, id, key, strings.Repeat("x", *outagePayloadSize))
}

// outageRun describes how a service behaves while a dependency is away.
type outageRun struct {
	requests    *e2e.Stream
	began, gone time.Time
	usual       usage   // before the outage
	samples     []usage // during the outage
}

// beginOutageUnderLoad posts requests of these kinds in turn, and begins the
// outage of p. It returns when it is time for the caller to end the outage. The
// requests continue.
func beginOutageUnderLoad(s *servicetest.Service, how outage, p *devstack.Process, kinds ...string) *outageRun {
	s.T.Helper()
	run := &outageRun{began: time.Now()}
	run.requests = e2e.StartStream(s.T, []*servicetest.Service{s}, *outageRate, func(n int) string {
		return largeRequest(kinds[n%len(kinds)], fmt.Sprint("gone-", n), fmt.Sprint("key-", n%40))
	})
	run.usual = median(watchService(s, run.began.Add(*outageLength/4)))

	run.gone = time.Now()
	how.begin(s.T, p)
	run.samples = watchService(s, run.gone.Add(*outageLength))
	return run
}

// firstAndLast returns the medians of the first and of the last third of the outage.
func (run *outageRun) firstAndLast() (first, last usage) {
	third := max(1, len(run.samples)/3)
	return median(run.samples[:third]), median(run.samples[len(run.samples)-third:])
}

// TestBoundedWhileBrokerIsGone: no broker answers, and requests continue to
// arrive. The service commits them, and its memory does not grow. When the
// broker is back, it delivers all waiting messages once and in order, while new
// requests arrive.
//
//	go test -run TestBoundedWhileBrokerIsGone -v -timeout 1h ./test/e2e/promises -gone 10m -gone-rate 200
func TestBoundedWhileBrokerIsGone(t *testing.T) {
	killed := outage{func(_ *testing.T, p *devstack.Process) { p.Kill() }, e2e.StartAgain}
	for name, outage := range map[string]outage{"killed": killed, "silent": silentOutage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, stack := servicetest.NewLentEnv(t, devstack.Options{BrokerConfig: servicetest.Impatient})
			e.UseDeadlines()
			e2e.WithCountedKinds(e)
			s := e.Start().Ready()

			run := beginOutageUnderLoad(s, outage, stack.Broker(0), "fallback", "unordered")
			back := time.Now()
			outage.end(t, stack.Broker(0))
			backlog := pendingSince(e, back)
			draining := drainService(s, e, back)
			drained := time.Now()
			run.requests.End()

			first, last := run.firstAndLast()
			meanwhile := run.requests.Between(run.gone, back)
			after := run.requests.Between(back, drained)
			t.Logf("before: %s; %s", run.requests.Between(run.began, run.gone), run.usual)
			t.Logf("gone for %s: %s; at first %s; in the end %s",
				back.Sub(run.gone).Round(time.Second), meanwhile, first, last)
			t.Logf("drained %d in %s, %.0f a second: %s; %s",
				backlog, drained.Sub(back).Round(time.Millisecond), float64(backlog)/drained.Sub(back).Seconds(), after,
				median(draining))

			// If the service kept something of each request in memory, a long
			// outage would show it, because that would be a large part of the
			// received bytes.
			grown := last.live - first.live
			received := float64(len(meanwhile) * 2 / 3 * *outagePayloadSize)
			if grown > max(received/8, maxClaimedHeap) {
				t.Errorf("the live heap grew by %.0f bytes while %.0f came", grown, received)
			}
			last.assertNoLeak(t, run.usual, run.samples)

			for _, part := range []e2e.TimedAnswers{meanwhile, after} {
				// On a loaded machine, some requests may time out.
				if got := part.Count(http.StatusCreated); got < len(part)*95/100 {
					t.Errorf("%d of %d requests were answered 201: %s", got, len(part), part)
				}
			}

			got := e.CheckInOrder(60 * time.Second)
			want := run.requests.Between(run.began, time.Now()).Count(http.StatusCreated)
			if got < want {
				t.Errorf("%d messages are delivered, %d transactions were answered 201", got, want)
			}
		})
	}
}

// pendingSince returns how many transactions from before this time are still pending.
func pendingSince(e *servicetest.Env, t time.Time) (n int) {
	e.T.Helper()
	await.Success(e.T, servicetest.RecoverLimit, func() error {
		return e.DB.QueryRow(context.Background(),
			`SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND created_at < $1`, t).Scan(&n)
	})
	return n
}

// drainService collects samples until all transactions from before this time
// are delivered.
func drainService(s *servicetest.Service, e *servicetest.Env, before time.Time) (samples []usage) {
	s.T.Helper()
	await.Success(s.T, servicetest.RecoverLimit+2**outageLength, func() error {
		samples = append(samples, usageOf(s))
		if n := pendingSince(e, before); n > 0 {
			return fmt.Errorf("%d are pending", n)
		}
		return nil
	})
	return samples
}

// TestBoundedWhileDatabaseIsGone: PostgreSQL does not answer, and requests
// continue to arrive. Each is refused within its time, so the number of waiting
// requests stays limited. When PostgreSQL is back, requests succeed as before.
//
//	go test -run TestBoundedWhileDatabaseIsGone -v -timeout 1h ./test/e2e/promises -gone 5m -gone-rate 200
func TestBoundedWhileDatabaseIsGone(t *testing.T) {
	stop := func(t *testing.T, p *devstack.Process) {
		if err := p.StopImmediate(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	stopped := outage{stop, e2e.StartAgain}

	for name, outage := range map[string]outage{"stopped": stopped, "silent": silentOutage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, postgres := servicetest.NewLentDatabaseEnv(t, servicetest.ImpatientBrokers(t))
			e.UseDeadlines()
			e2e.WithCountedKinds(e)
			s := e.Start().Ready()

			run := beginOutageUnderLoad(s, outage, postgres, "half", "fallback", "unordered")
			waiting := run.requests.InFlight()
			back := time.Now()
			outage.end(t, postgres)
			recovered := run.requests.FirstCreated(back)
			run.requests.End()

			meanwhile := run.requests.Between(run.gone, back)
			first, last := run.firstAndLast()
			t.Logf("before: %s; %s", run.requests.Between(run.began, run.gone), run.usual)
			t.Logf("gone for %s: %s; at first %s; in the end %s, %d wait",
				back.Sub(run.gone).Round(time.Second), meanwhile, first, last, waiting)
			t.Logf("the first 201 after %s; then %s",
				recovered.Sub(back).Round(time.Millisecond), run.requests.Between(recovered, time.Now()))

			if longest := meanwhile.Quantile(1); longest > maxRequestTime {
				t.Errorf("a request was answered after %s, want at most %s", longest, maxRequestTime)
			}
			if limit := *outageRate * int(maxRequestTime/time.Second); waiting > limit {
				t.Errorf("%d requests wait, want at most the %d that come in %s", waiting, limit, maxRequestTime)
			}
			last.assertNoLeak(t, run.usual, run.samples)

			got := e.CheckInOrder(60 * time.Second)
			want := run.requests.Between(run.began, time.Now()).Count(http.StatusCreated)
			if got < want {
				t.Errorf("%d messages are delivered, %d transactions were answered 201", got, want)
			}

			await.Success(t, servicetest.RecoverLimit, func() error {
				if got := s.Metric("txsvc_in_flight "); got != 0 {
					return fmt.Errorf("%.0f requests are in flight", got)
				}
				return nil
			})
		})
	}
}

// maxRequestTime is longer than a request of e2e.CountedKinds may take: the half
// message, the timeout of the local transaction, and the time to find out the
// outcome of a COMMIT.
const maxRequestTime = 25 * time.Second

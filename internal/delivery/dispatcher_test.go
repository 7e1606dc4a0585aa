package delivery

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// backlog is a store with due rows of one sort. A row stays due until it is marked.
type backlog struct {
	fakePorts

	suffix  string        // of each id for deliverytest.Claims
	rowTime time.Duration // that a claim takes for each row

	lock    sync.Mutex
	rows    int
	claimed int
	limits  []int // of each claim
}

func (b *backlog) claim(limit int) (due []txn.Claim, err error) {
	for i := range min(limit, b.rows) {
		due = append(due, deliverytest.Claims(strconv.Itoa(i)+b.suffix)...)
	}

	b.limits = append(b.limits, limit)
	b.claimed += len(due)
	time.Sleep(time.Duration(len(due)) * b.rowTime)

	return due, nil
}

func (b *backlog) ClaimDue(_ context.Context, _ []string, limit int) ([]txn.Claim, error) {
	return b.claim(limit)
}

func (b *backlog) ClaimOutbox(_ context.Context, _, _ string, limit int) ([]txn.Claim, error) {
	return b.claim(limit)
}

func (b *backlog) ClaimKeys(_ context.Context, _ string, _, _ []string, limit int) ([]txn.Claim, error) {
	return b.claim(limit)
}

func (b *backlog) KeyHeads(context.Context, string, string, []string, int) ([]txn.KeyHead, error) {
	return []txn.KeyHead{{ShardKey: "k", Due: true}}, nil
}

func (b *backlog) MarkDelivered(string, time.Time, bool) {
	b.lock.Lock()
	defer b.lock.Unlock()

	b.rows--
}

// groupsBySuffix has the group of each sort of row.
var groupsBySuffix = map[string]txn.Group{"h": {}, "": onA, "/k": {Topic: "t"}}

func setupBacklog(w *world, suffix string, rows int) (*Service, *backlog) {
	store := &backlog{fakePorts: fakePorts{world: w}, suffix: suffix, rows: rows}

	return setup(w, func(p *Ports) { p.Store = store }), store
}

// drain polls and steps until no row is left.
func (b *backlog) drain(t *testing.T, s *Service) {
	t.Helper()

	g := groupsBySuffix[b.suffix]
	for steps := 0; b.rows > 0; steps++ {
		if steps == 100 {
			t.Fatalf("got %d rows left after claims of %v, want none", b.rows, b.limits)
		}

		s.dispatcher.wakeGroup(g)
		s.dispatcher.Step(t.Context(), g)
	}
}

// A message that was never sent costs a share of one batch, and no search, now
// or later.
func TestLateMessagesShareBrokerCalls(t *testing.T) {
	for _, suffix := range []string{"", "/k"} {
		for rows, want := range map[int]int{1000: 4, 10_000: 40} {
			synctest.Test(t, func(t *testing.T) {
				w := &world{}
				s, store := setupBacklog(w, suffix, rows)

				store.drain(t, s)
				time.Sleep(timing.RecountAfter)
				s.courier.RecountDue(t.Context())

				if got := len(w.Calls("flush")); got != want || store.claimed != rows {
					t.Errorf("%d rows%s: got %d calls and %d claimed rows, want %d calls and each row claimed once",
						rows, suffix, got, store.claimed, want)
				}
			})
		}
	}
}

// A full claim takes longer than the time to write, so only smaller ones can be sent.
func TestSlowClaimsShrink(t *testing.T) {
	for suffix := range groupsBySuffix {
		synctest.Test(t, func(t *testing.T) {
			const rows = 5000

			var log strings.Builder
			s, store := setupBacklog(&world{}, suffix, rows)
			s.dispatcher.log = slog.New(slog.NewTextHandler(&log, nil))
			store.rowTime = 4 * time.Millisecond

			store.drain(t, s)

			if store.claimed > 2*rows || !strings.Contains(log.String(), "claiming fewer") {
				t.Errorf("rows%s: got %d claimed rows and the log %q, want at most %d and a warning",
					suffix, store.claimed, &log, 2*rows)
			}
		})
	}
}

// A lease leaves only Timing.WriteTimeout to send. When searches are slow, the
// dispatcher must not spend them on rows that it can no longer send.
func TestDispatcherKeepsPaceWithSlowSearches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 1000

		w := &world{SearchTime: 400 * time.Millisecond}
		s, store := setupBacklog(w, "h", rows)

		// 32 rounds of parallel searches take 12.8 s.
		began := time.Now()
		store.drain(t, s)
		if got, want := time.Since(began), 16*time.Second; got > want {
			t.Errorf("got the backlog delivered in %s, want at most %s", got, want)
		}

		// The first claim finds out how many rows fit; later ones lease no others.
		// Four rounds begin in time, and the last ones renew their leases.
		if slices.Max(store.limits[1:]) > 4*courier.MaxParallel {
			t.Errorf("got claims of %v rows, want at most %d after the first", store.limits, 4*courier.MaxParallel)
		}

		// Claims grow back when searches are fast again.
		w.SearchTime = 0
		store.rows = 2 * rows
		store.drain(t, s)
		if got := store.limits[len(store.limits)-1]; got != worker.ClaimLimit {
			t.Errorf("got a last claim of %d rows, want %d", got, worker.ClaimLimit)
		}
	})
}

// A reply that takes long does not keep claims small, because the request was
// written in time.
func TestClaimsGrowWithSlowReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, store := setupBacklog(&world{SendTime: time.Second}, "", 255)
		s.dispatcher.group(onA).size.Set(1)

		store.drain(t, s)

		if want := []int{1, 2, 4, 8, 16, 32, 64, 128}; !slices.Equal(store.limits, want) {
			t.Errorf("got claims of %v rows, want %v", store.limits, want)
		}
	})
}

// A long refusal costs only a few rows for each try, however many rows wait.
func TestClaimsAreSmallDuringARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusal := &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSettings}
		w := &world{SendErrs: slices.Repeat([]error{refusal}, 3)}
		s, store := setupBacklog(w, "", 5000)

		for range 5 {
			s.dispatcher.wakeGroup(onA)
			s.dispatcher.Step(t.Context(), onA)
			time.Sleep(timing.MaxBackoff + 1)
		}

		if want := []int{worker.ClaimLimit, 32, 32, 32, 64}; !slices.Equal(store.limits, want) {
			t.Errorf("got claims of %v rows, want %v", store.limits, want)
		}
	})
}

// The buffer has a new row before each step, and old rows still go first.
func TestNewRowsDoNotStarveOldOnes(t *testing.T) {
	w := &world{}
	s := setup(w)
	s.dispatcher.wakeGroup(onA)

	for range 3 {
		w.OutboxRows = deliverytest.Claims("old")
		s.Buffer(deliverytest.Claims("new")[0])

		s.dispatcher.Step(t.Context(), onA)
		deliverytest.WantCalls(t, w.Calls("claim", "mark", "flush", "attempt"), "send old", "send new")
	}
}

func TestDispatcherGoesOnWhileItFindsRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // on the real clock, a slow machine lets the leases expire
		w := &world{DueSizes: []int{worker.ClaimLimit, 1}, ClaimErr: deliverytest.ErrAway}
		d := setup(w).dispatcher
		d.wakeGroup(txn.Group{})

		for i, want := range []bool{true, true, false} {
			if got := d.Step(t.Context(), txn.Group{}); got != want {
				t.Errorf("step %d: got more: %t, want %t", i, got, want)
			}
		}

		if got := len(w.Calls("claim", "look", "mark", "event", "flush")); got != worker.ClaimLimit+1 {
			t.Errorf("got %d commits, want %d", got, worker.ClaimLimit+1)
		}
	})
}

// laggingBroker takes seconds to answer for broker a.
type laggingBroker struct{ fakePorts }

func (b laggingBroker) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	if m.Queue.Broker == "a" {
		time.Sleep(3 * time.Second)
	}
	return b.fakePorts.Send(ctx, m, writeBefore)
}

// A step ends with the healthy broker's keys, and the group claims no further rows
// of the lagging broker until it has answered.
func TestKeysDoNotWaitForALaggingBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		onB := deliverytest.Claims("2/l")
		onB[0].Message.Queue.Broker = "b"
		w := &world{Keys: map[string][]txn.Claim{"k": deliverytest.Claims("1/k"), "l": onB}}
		s := setup(w, func(p *Ports) { p.Broker = laggingBroker{fakePorts{world: w}} })
		group := txn.Group{Topic: "t"}
		others := []string{"scan", "claim", "flush"}

		s.dispatcher.wakeGroup(group)
		s.dispatcher.Step(t.Context(), group)
		deliverytest.WantCalls(t, w.Calls(others...), "send 2", "mark 2")
		if !s.dispatcher.group(group).awaits("a") {
			t.Error("got an open broker a, want the group to await it")
		}

		time.Sleep(5 * time.Second)
		deliverytest.WantCalls(t, w.Calls(others...), "send 1", "mark 1")
		if s.dispatcher.group(group).awaits("a") {
			t.Error("got an awaited broker a after its answer, want it open")
		}
	})
}

// While requests queue, each sort of backlog rests between its claims, and still
// ends. A claim that takes all rows is no backlog.
func TestBacklogsGiveWay(t *testing.T) {
	const claimTime = 50 * time.Millisecond // of a full claim

	for suffix, g := range groupsBySuffix {
		for rows, want := range map[int]time.Duration{
			worker.ClaimLimit / 2: claimTime / 2,
			5 * worker.ClaimLimit: claimTime + 4*4*claimTime, // the first claim shows the backlog
		} {
			synctest.Test(t, func(t *testing.T) {
				store := &backlog{
					fakePorts: fakePorts{world: &world{}}, suffix: suffix, rows: rows,
					rowTime: claimTime / worker.ClaimLimit,
				}
				s := setup(store.world, func(p *Ports) {
					p.Store = store
					p.AreRequestsQueueing = func() bool { return true }
				})

				began := time.Now()
				s.dispatcher.wakeGroup(g)
				for s.dispatcher.Step(t.Context(), g) {
				}

				if got := time.Since(began); got != want || store.rows > 0 {
					t.Errorf("%d rows%s: got %d left after %s, want none after %s", rows, suffix, store.rows, got, want)
				}
			})
		}
	}
}

// setupRest returns a service whose backlog of one sort has just begun a long rest.
func setupRest(t *testing.T, suffix string) (*Service, *backlog) {
	store := &backlog{fakePorts: fakePorts{world: &world{}}, suffix: suffix, rows: 3500, rowTime: 200 * time.Microsecond}
	s := setup(store.world, func(p *Ports) {
		p.Store = store
		p.AreRequestsQueueing = func() bool { return true }
	})

	schedule(t, s.scheduler)
	s.dispatcher.wakeGroup(groupsBySuffix[suffix])
	time.Sleep(410 * time.Millisecond) // two claims
	synctest.Wait()
	store.Calls()

	return s, store
}

func TestNewRowsPassARestingBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, store := setupRest(t, "")

		s.Buffer(deliverytest.Claims("new")[0])
		time.Sleep(worker.GatherPause(worker.ClaimLimit))
		deliverytest.WantCalls(t, store.Calls("attempt"), "send new")
	})
}

// Requests add to an ordered backlog, so it must not rest until they overtake it.
func TestNewRowsEndARest(t *testing.T) {
	for added, want := range map[int]int{600: 2, 700: 3} {
		synctest.Test(t, func(t *testing.T) {
			s, store := setupRest(t, "/k")

			for range added {
				s.Wake(ofKey("k"))
			}
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()

			if got := len(store.limits); got != want {
				t.Errorf("%d new rows after a claim of 1,000: got %d claims, want %d", added, got, want)
			}
		})
	}
}

// stopping is a store whose process stops during a claim. The database commits the
// claim, but a cancelled call does not get its rows.
type stopping struct {
	*backlog
	stop context.CancelFunc
}

func (s stopping) ClaimOutbox(ctx context.Context, _, _ string, limit int) ([]txn.Claim, error) {
	claims, _ := s.claim(limit)
	s.stop()
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	return claims, nil
}

func TestStopFinishesItsClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		store := &backlog{fakePorts: fakePorts{world: &world{}}, rows: worker.ClaimLimit + 1}
		s := setup(store.world, func(p *Ports) { p.Store = stopping{store, stop} })

		for range 2 {
			s.dispatcher.wakeGroup(onA)
			s.dispatcher.Step(ctx, onA)
		}

		if store.claimed != worker.ClaimLimit || store.rows != 1 {
			t.Errorf("got %d claimed rows and %d left, want one full claim and 1", store.claimed, store.rows)
		}
	})
}

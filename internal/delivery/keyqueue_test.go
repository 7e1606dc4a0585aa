package delivery

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

const maxKeysPerClaim = worker.ClaimLimit / minRowsPerKey

func ofKey(key string) txn.Waiting {
	return txn.Waiting{Topic: "t", Broker: "a", ShardKey: key, Ordered: true}
}

func wakeTopic(d *dispatcher) { d.wakeGroup(txn.Group{Topic: "t"}) }

// runKeys gives the world keys with one row each, calls wake, and returns the
// calls until nothing is left to do.
func runKeys(t *testing.T, w *world, count int, wake func(*dispatcher)) (calls []string) {
	synctest.Test(t, func(t *testing.T) {
		w.Keys = make(map[string][]txn.Claim)
		for i := range count {
			w.Keys[fmt.Sprint(i)] = deliverytest.Claims(fmt.Sprintf("%d/%[1]d", i))
		}
		s := setup(w)
		schedule(t, s.scheduler)

		wake(s.dispatcher)
		time.Sleep(time.Second)

		if len(s.scheduler.Running(s.dispatcher)) > 0 {
			t.Error("the worker still runs")
		}
		calls = w.Calls("mark", "event")
	})

	return calls
}

func TestStepOfKeys(t *testing.T) {
	wakeKey := func(d *dispatcher) { d.wake(ofKey("0")) }
	const (
		claim = "claim 1 keys, 1000 each"
		scan  = `scan after ""`
	)

	for name, tc := range map[string]struct {
		world *world
		keys  int
		wake  func(*dispatcher)
		log   []string
	}{
		"a known key costs one claim":        {&world{}, 2, wakeKey, []string{claim, "send 0", "flush"}},
		"a scan finds the others":            {&world{}, 1, wakeTopic, []string{scan, claim, "send 0", "flush"}},
		"a blocked key is tried for a while": {&world{}, 0, wakeKey, slices.Repeat([]string{claim}, 6)},
		"but not if its broker is silent":    {&world{Silent: "a"}, 0, wakeKey, []string{claim}},
		"no broker can be sent to":           {&world{Full: "ab"}, 3, wakeKey, nil},
		"the database is away for claims":    {&world{ClaimErr: deliverytest.ErrAway}, 3, wakeKey, []string{claim}},
		"and for scans":                      {&world{GroupsErr: deliverytest.ErrAway}, 3, wakeTopic, []string{scan}},
		"without marks, nothing is claimed": {
			&world{FlushErr: deliverytest.ErrAway}, 1, wakeKey, []string{claim, "send 0", "flush"},
		},
		"a stuck key is left to a later scan": {&world{StuckID: "0"}, 1, wakeKey, []string{claim, "send 0", "flush"}},
	} {
		t.Run(name, func(t *testing.T) {
			deliverytest.WantCalls(t, runKeys(t, tc.world, tc.keys, tc.wake), tc.log...)
		})
	}
}

// TestManyKeys: a scan goes through all keys, maxKeysPerScan at a time, and no
// claim takes too many rows. After FlushMarks has failed, nothing more is
// claimed, because later rows would not become the heads of their keys.
func TestManyKeys(t *testing.T) {
	w := &world{}
	calls := strings.Join(runKeys(t, w, maxKeysPerScan+maxKeysPerClaim/2, wakeTopic), "\n")

	scans := strings.Count(calls, "scan")
	full := strings.Count(calls, fmt.Sprintf("claim %d keys, %d each", maxKeysPerClaim, minRowsPerKey))
	if len(w.Keys) > 0 || scans != 2 || full < maxKeysPerScan/maxKeysPerClaim {
		t.Errorf("%d keys are left after %d scans and %d full claims", len(w.Keys), scans, full)
	}

	w = &world{FlushErr: deliverytest.ErrAway}
	runKeys(t, w, maxKeysPerClaim+1, wakeTopic)
	if len(w.Keys) != 1 {
		t.Errorf("got %d keys left after a failed flush, want 1", len(w.Keys))
	}
}

// TestTooManyKeysToKnow: keys beyond maxKnownKeys are left to a scan of the
// database.
func TestTooManyKeysToKnow(t *testing.T) {
	top := &keyQueue{}
	for i := range maxKnownKeys {
		top.addBacklog(fmt.Sprint(i), time.Now())
	}
	if top.needsScan {
		t.Error("a scan is wanted although all keys are known")
	}

	top.addBacklog("one more", time.Now())
	if !top.needsScan || len(top.queue) != maxKnownKeys {
		t.Errorf("scan: %t with %d keys known, want a scan and %d", top.needsScan, len(top.queue), maxKnownKeys)
	}
}

// A key that only the database knows is served, although a busy key always
// has new rows.
func TestBusyKeyDoesNotStarveTheScan(t *testing.T) {
	w := &world{Keys: map[string][]txn.Claim{"old": deliverytest.Claims("1/old")}}
	d := setup(w).dispatcher
	wakeTopic(d)

	for range 2 {
		w.Keys["busy"] = deliverytest.Claims("2/busy")
		d.wake(ofKey("busy"))
		d.Step(t.Context(), txn.Group{Topic: "t"})
	}

	if calls := w.Calls(); !slices.Contains(calls, "mark 1") {
		t.Errorf("got the calls %q, want the old row delivered", calls)
	}
}

func TestLargeBodiesDoNotStarveOtherKeys(t *testing.T) {
	claims := deliverytest.Claims("1/a")
	claims[0].Message.Body = make([]byte, txn.ClaimBytes)

	var q keyQueue
	q.requeue(keyClaim{keys: []string{"a", "b", "c"}, perKey: 10}, claims, map[string]bool{"1": true})

	if got, want := q.queue, []string{"b", "c", "a"}; !slices.Equal(got, want) {
		t.Errorf("got the next keys %v, want %v", got, want)
	}
}

// A busy key always has a few pending rows. Its backlog must end all the same,
// so that its requests use half messages again.
func TestBacklogOfBusyKeyEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q keyQueue
		q.addBacklog("k", time.Now())

		for _, late := range []bool{true, true, false} {
			time.Sleep(2 * txn.BacklogAge)
			q.addBacklog("k", time.Now())
			q.nextScan()
			q.addScanned([]txn.KeyHead{{ShardKey: "k", Late: late}})

			if got := q.hasBacklog("k"); got != late {
				t.Errorf("got a backlog: %t, want %t", got, late)
			}
		}
	})
}

func TestOutlook(t *testing.T) { synctest.Test(t, testOutlook) }

func testOutlook(t *testing.T) {
	w := &world{Keys: map[string][]txn.Claim{"k": deliverytest.Claims("1/k")}}
	s := setup(w)
	check := func(when, key string, want txn.Outlook) {
		t.Helper()
		if got := s.Outlook(ofKey(key)); got != want {
			t.Errorf("%s: got the outlook %d, want %d", when, got, want)
		}
	}

	s.Wake(ofKey("k"))
	check("behind a pending row", "k", txn.OutlookLate)
	check("another key", "m", txn.OutlookPrompt)

	w.Silent = "a"
	check("behind a pending row of a silent broker", "k", txn.OutlookDown)
	check("another key of a silent broker", "m", txn.OutlookDown)

	w.Silent = ""
	w.Refusing = "a"
	check("behind a pending row of a broker that refuses all", "k", txn.OutlookDown)

	w.Refusing = ""
	s.dispatcher.Step(t.Context(), txn.Group{Topic: "t"})
	check("after the delivery", "k", txn.OutlookPrompt)

	s.Wake(ofKey("k"))
	s.poll(t.Context(), false)
	check("while another replica may have claimed the row", "k", txn.OutlookLate)

	time.Sleep(txn.BacklogAge + time.Millisecond)
	s.poll(t.Context(), false)
	check("after another replica's delivery", "k", txn.OutlookPrompt)
}

// With a key for each message, a claim still fills whole batches.
func TestShortKeysShareBrokerCalls(t *testing.T) {
	const keys = 5000

	w := &world{Keys: make(map[string][]txn.Claim)}
	synctest.Test(t, func(t *testing.T) {
		d := setup(w).dispatcher
		for i := range keys {
			w.Keys[fmt.Sprint(i)] = deliverytest.Claims(fmt.Sprintf("%d/%[1]d", i))
			d.wake(ofKey(fmt.Sprint(i)))
		}

		for d.Step(t.Context(), txn.Group{Topic: "t"}) {
		}
	})

	calls := strings.Join(w.Calls(), " ")
	claims, sends := strings.Count(calls, "claim"), strings.Count(calls, "send")
	if len(w.Keys) > 0 || claims != 10 || sends != 20 {
		t.Errorf("got %d keys left after %d claims and %d sends, want 0, 10 and 20", len(w.Keys), claims, sends)
	}
}

// After a timeout has shrunk the claims, another replica drains the known keys.
func TestEmptyKeysArePassedQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		d := setup(w).dispatcher
		d.group(txn.Group{Topic: "t"}).size.Set(1)
		for i := range 5000 {
			d.wake(ofKey(fmt.Sprint(i)))
		}
		time.Sleep(2 * txn.HeadStart) // other replicas take no row earlier, and its writer would retry

		began := time.Now()
		for d.Step(t.Context(), txn.Group{Topic: "t"}) {
		}

		if claims := len(w.Calls()); claims > 20 || time.Since(began) > blockedPause {
			t.Errorf("got %d claims in %s, want at most 20, and one pause", claims, time.Since(began))
		}
	})
}

// The keys of a late broker look stuck. When that broker answers, its wake-up must
// find them at once, or its backlog would crawl.
func TestEachWakeUpScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Keys: map[string][]txn.Claim{"k": nil}, AreKeysStuck: true, QueryTime: 6 * time.Millisecond}
		s := setup(w)
		topic := txn.Group{Topic: "t"}

		for range 3 {
			s.dispatcher.wakeGroup(topic)
			s.dispatcher.Step(t.Context(), topic)
		}

		deliverytest.WantCalls(t, w.Calls(), `scan after ""`, `scan after ""`, `scan after ""`)
	})
}

// A row behind another replica's row follows soon, without a poll.
func TestWriterRetriesBlockedKey(t *testing.T) {
	const claim = "claim 1 keys, 1000 each"

	w := &world{}
	calls := runKeys(t, w, 0, func(d *dispatcher) {
		d.wake(ofKey("k"))
		synctest.Wait()

		defer d.scheduler.AcquireQuerySlot(nil, txn.Group{})()
		defer d.scheduler.AcquireQuerySlot(nil, txn.Group{})()
		w.Keys["k"] = deliverytest.Claims("1/k")
	})

	deliverytest.WantCalls(t, calls, claim, claim, "send 1", "flush")
}

package evidence

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

var timing = txn.DefaultTiming()

// at returns a time on synctest's clock, in milliseconds after its start.
func at(ms int) time.Time {
	return time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(ms) * time.Millisecond)
}

// sleepUntil sleeps until at(ms), unless that time has passed.
func sleepUntil(ms int) { time.Sleep(time.Until(at(ms))) }

func hasExpired(e *Evidence, broker string, before int) bool {
	wait, _ := e.Expired(broker, "t", at(before))
	return wait == 0
}

func TestExpired(t *testing.T) {
	wait := int(timing.WaitAfterProbe().Milliseconds())
	for name, tc := range map[string]struct {
		probes [][2]int // sent, answered
		before int      // the request reached the broker before this time
		now    int
		want   bool
	}{
		"never asked":                        {nil, 0, 100_000, false},
		"asked before it arrived":            {[][2]int{{1000, 1001}}, 1000, 100_000, false},
		"asked after, answered too recently": {[][2]int{{1001, 1002}}, 1000, 1002 + wait - 1, false},
		"asked after, answered long ago":     {[][2]int{{1001, 1002}}, 1000, 1002 + wait, true},
		"stopped broker: asked before it woke, answered after": {
			[][2]int{{1001, 31_000}}, 1000, 31_000 + wait - 1, false,
		},
		"stopped broker: its time has passed": {[][2]int{{1001, 31_000}}, 1000, 31_000 + wait, true},
		"a later answer does not undo an earlier one": {
			[][2]int{{1001, 1002}, {9000, 9001}}, 1000, 1002 + wait, true,
		},
		"an older one is answered later": {
			[][2]int{{1001, 1002}, {900, 1003}}, 1000, 1003 + wait, true,
		},
		"answered in the future": {[][2]int{{1001, 1002}}, 1000, 900, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := New(timing)
				for _, p := range tc.probes {
					e.addProbe("broker-a", at(p[0]), at(p[1]))
				}
				e.markIndexed("broker-a", indexProbe{before: at(200_000)}) // the index contains everything

				sleepUntil(tc.now)
				if got := hasExpired(e, "broker-a", tc.before); got != tc.want {
					t.Errorf("got %t, want %t", got, tc.want)
				}
				if hasExpired(e, "broker-b", tc.before) {
					t.Error("another broker's answers count")
				}
			})
		})
	}
}

// TestExpiredWhenIndexed: an executed request has expired when the index
// contains an index probe that was sent after it.
func TestExpiredWhenIndexed(t *testing.T) {
	executed := 1002 + int(timing.WaitAfterProbe().Milliseconds())
	const late = 1_000_000
	for name, tc := range map[string]struct {
		found int // everything sent before this time is in the index; 0: nothing
		blind bool
		now   int
		want  bool
	}{
		"no index probe is found":         {0, false, late, false},
		"one from before it was executed": {executed - 1, false, late, false},
		"one from after":                  {executed, false, late, true},
		"none can be put there": {
			0,
			true,
			executed + int(timing.AssumedIndexLag.Milliseconds()) - 1,
			false,
		},
		"none can be put there, time is over": {
			0,
			true,
			executed + int(timing.AssumedIndexLag.Milliseconds()),
			true,
		},
		"none could once, and then one was found": {executed - 1, true, late, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := New(timing)
				e.addProbe("broker-a", at(1001), at(1002))
				if tc.blind && (!e.setSource("broker-a", byTime) || e.setSource("broker-a", byTime)) {
					t.Error("want it to be told once")
				}
				if tc.found > 0 {
					e.markIndexed("broker-a", indexProbe{before: at(tc.found)})
				}

				sleepUntil(tc.now)
				if got := hasExpired(e, "broker-a", 1000); got != tc.want {
					t.Errorf("got %t, want %t", got, tc.want)
				}
			})
		})
	}
}

// TestIndexIsSilent: if index probes are in their queue but never in the index,
// the service reads queues instead of the index, and is degraded. That ends
// when the index works again.
func TestIndexIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		e.addProbe("broker-a", at(1001), at(1002))
		late := int(time.Hour.Milliseconds())
		sleepUntil(late)
		if hasExpired(e, "broker-a", 1000) {
			t.Error("expired without any index probe")
		}

		p := indexProbe{before: at(late), half: txn.Half{UniqKey: "1"}}
		e.addIndexProbe("broker-a", p)
		e.markQueued("broker-a", p)
		sleepUntil(late + 2000)
		e.markQueued("broker-a", p) // a repeated call does not restart IndexProbeTimeout
		patience := int(timing.IndexProbeTimeout.Milliseconds())

		sleepUntil(late + patience - 1)
		if e.indexIsSilent("broker-a") || hasExpired(e, "broker-a", 1000) {
			t.Error("the index may still follow")
		}

		sleepUntil(late + patience)
		if !e.indexIsSilent("broker-a") || !e.setSource("broker-a", byQueue) {
			t.Fatal("the index had its time, and is not taken to be silent")
		}

		if wait, indexed := e.Expired("broker-a", "t", at(1000)); wait > 0 || indexed {
			t.Errorf("got a wait of %s, indexed %t, want none by what is in the queues", wait, indexed)
		}
		if got := e.Degraded()["broker-a"]; !strings.Contains(got, "messageIndexEnable") {
			t.Errorf("got degraded reason %q", got)
		}

		e.markIndexed("broker-a", p)
		if wait, indexed := e.Expired("broker-a", "t", at(1000)); wait > 0 || !indexed || len(e.Degraded()) > 0 {
			t.Errorf("got a wait of %s, indexed %t, degraded %v after the index has told", wait, indexed, e.Degraded())
		}
	})
}

// TestStuck: the service is degraded while rows wait for evidence longer than
// Timing.EvidenceStuck. That ends when a row need not wait, or when Expired has
// not been called for that long.
func TestStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		minute := int(timing.EvidenceStuck().Milliseconds())
		e := New(timing)
		ask := func(now int) bool {
			sleepUntil(now)
			hasExpired(e, "broker-a", now)
			return len(e.Degraded()) > 0
		}

		for now := minute; now <= 2*minute; now += minute / 2 {
			if ask(now) {
				t.Errorf("degraded at %d ms", now)
			}
		}
		if !ask(2*minute + 1) {
			t.Error("not degraded after a minute of waiting")
		}

		if ask(4 * minute) {
			t.Error("degraded where nobody has asked for long")
		}

		for now := 4 * minute; now <= 5*minute; now += minute / 2 {
			ask(now)
		}

		e.addProbe("broker-a", at(5*minute-2), at(5*minute-1))
		e.markIndexed("broker-a", indexProbe{before: at(9 * minute)})
		sleepUntil(5*minute + minute/2)
		hasExpired(e, "broker-a", 5*minute-3)
		if len(e.Degraded()) > 0 {
			t.Error("degraded although a row's requests have expired")
		}
	})
}

// TestIndexProbes: after a call of Expired, index probes are sent to that
// broker one after the other. A probe that is found also stands for all earlier
// ones.
func TestIndexProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		start := 60_000
		every := int(timing.IndexProbeTimeout.Milliseconds())
		wants := func(after int, want bool) {
			t.Helper()
			sleepUntil(start + after)
			topic, ok := e.wantsIndexProbe("broker-a")
			if ok != want || ok && topic != "t" {
				t.Errorf("after %d ms: got %t in %q, want %t", after, ok, topic, want)
			}
		}

		wants(0, false)

		e.addProbe("broker-a", at(start-10_000), at(start-10_000))
		e.Expired("broker-a", "t", at(start-11_000))
		wants(0, true)

		probes := []indexProbe{{before: at(start)}, {before: at(start + every)}, {before: at(start + 2*every)}}
		e.addIndexProbe("broker-a", probes[0])
		wants(every-1, false)
		wants(every, true)

		e.addIndexProbe("broker-a", probes[1])
		e.addIndexProbe("broker-a", probes[2])
		e.markIndexed("broker-a", probes[1])
		if got := e.openIndexProbes("broker-a"); len(got) != 1 || got[0] != probes[2] {
			t.Errorf("got open index probes %v, want the last one", got)
		}

		e.markIndexed("broker-a", probes[2])
		e.markIndexed("broker-a", probes[0])
		if got := e.stateOf("broker-a").index.found; got != probes[2].before {
			t.Errorf("all before %s is in the index, want %s", got, probes[2].before)
		}

		for i := range 2 * maxIndexProbes {
			e.addIndexProbe("broker-a", indexProbe{before: at(start + every + i)})
		}
		if got := e.openIndexProbes("broker-a"); len(got) != maxIndexProbes || got[0].before != at(start+every) {
			t.Errorf("%d index probes are kept, want %d, the oldest among them", len(got), maxIndexProbes)
		}

		e.markIndexed("broker-a", indexProbe{before: at(start + 10*every)})
		wants(int(timing.IndexProbePeriod().Milliseconds())-1, true)
		wants(int(timing.IndexProbePeriod().Milliseconds()), false)
	})
}

// TestKeepsUp: after a call of Expired for a broker, its rows are only claimed
// while its evidence is recent enough.
func TestKeepsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		expiry := int(timing.WaitAfterProbe().Milliseconds())
		e := New(timing)
		keepsUp := func(now int, want bool) {
			t.Helper()
			sleepUntil(now)
			if got := e.KeepsUp("broker-a"); got != want {
				t.Errorf("at %d ms: got %t, want %t", now, got, want)
			}
		}

		keepsUp(1000, true)

		e.addProbe("broker-a", at(1000), at(1001))
		sleepUntil(1001 + expiry)
		e.Expired("broker-a", "t", at(900)) // from now on, the age of the evidence matters
		keepsUp(1001+expiry, false)
		e.markIndexed("broker-a", indexProbe{before: at(1000 + expiry)})
		keepsUp(1001+expiry, false)
		e.markIndexed("broker-a", indexProbe{before: at(1001 + expiry)})
		keepsUp(1100+expiry, true)

		time.Sleep(2 * timing.ProbeInterval) // see TestShortWaitWhileProbesBegin
		wait := func(before int) time.Duration {
			got, _ := e.Expired("broker-a", "t", at(before))
			return got
		}
		if got, want := wait(3000), 2*time.Second+timing.ProbeInterval; got != want {
			t.Errorf("a row waits for %s, want %s", got, want)
		}
		if got := wait(9000); got != timing.EvidenceWait {
			t.Errorf("a row waits for %s, want %s", got, timing.EvidenceWait)
		}

		late := 1001 + int(timing.EvidenceLag().Milliseconds())
		sleepUntil(late - 1)
		if got := wait(late - 1); got != 2*timing.ProbeInterval {
			t.Errorf("a row waits for %s when nobody has asked for long, want %s", got, 2*timing.ProbeInterval)
		}
		keepsUp(late-1, true)
		keepsUp(late, false) // the evidence is too old
		// IndexProbePeriod has passed since the last call of Expired.
		keepsUp(late-1+int(timing.IndexProbePeriod().Milliseconds()), true)
	})
}

// TestLeaseOutlivesItsFrames: when a lease ends, its holder's last request has
// been at the broker's host for so long that a running broker has executed or
// dropped it.
func TestLeaseOutlivesItsFrames(t *testing.T) {
	lastArrival := timing.WriteTimeout + timing.ArrivalTimeout
	if got := timing.Lease() - timing.QuietPeriod(); got < lastArrival {
		t.Errorf("a frame may arrive %s after the lease's start, and the next holder counts from %s on",
			lastArrival, got)
	}
	if timing.QuietPeriod() < timing.WaitAfterProbe()+timing.ProbeInterval {
		t.Errorf("no probe proves expiry by the end of a lease: a claim would be put back each time")
	}
}

// TestClaimable: rows are claimed if their broker has answered long enough ago
// for a request to expire.
func TestClaimable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		e.addProbe("fresh", at(9000), at(9001))
		e.addProbe("old and fresh", at(1000), at(1001))
		e.addProbe("old and fresh", at(9000), at(9001))

		sleepUntil(9100)
		got := e.Claimable([]string{"fresh", "never", "old and fresh"})
		if diff := cmp.Diff([]string{"old and fresh"}, got); diff != "" {
			t.Errorf("brokers whose rows are claimed (-want +got):\n%s", diff)
		}
	})
}

func TestOldProbesAreForgotten(t *testing.T) {
	e := New(timing)
	for i := range 10 * maxProbes {
		e.addProbe("broker-a", at(i), at(i))
	}
	if got := len(e.stateOf("broker-a").probes); got != maxProbes {
		t.Errorf("%d probes are kept, want %d", got, maxProbes)
	}
}

// TestShortWaitWhileProbesBegin: old evidence does not say how far the index is
// behind. If any row of a claim waited long because of it, three replicas could
// alternate forever, each with evidence that has become old since its last
// try.
func TestShortWaitWhileProbesBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(timing)
		e.addProbe("broker-a", at(1001), at(1002))
		e.markIndexed("broker-a", indexProbe{before: at(5000)})
		sleepUntil(60_000)

		for row := range 2 {
			if got, _ := e.Expired("broker-a", "t", at(55_000)); got != 2*timing.ProbeInterval {
				t.Errorf("row %d: got a wait of %v, want %v", row, got, 2*timing.ProbeInterval)
			}
		}

		time.Sleep(2 * timing.ProbeInterval)
		if got, _ := e.Expired("broker-a", "t", at(55_000)); got != timing.EvidenceWait {
			t.Errorf("the index is behind: got a wait of %v, want %v", got, timing.EvidenceWait)
		}
	})
}

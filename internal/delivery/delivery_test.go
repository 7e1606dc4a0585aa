package delivery

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// TestWakeAllNotifies: only WakeAll asks other replicas to poll.
func TestWakeAllNotifies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		s := setup(w)
		deliverytest.RunInBackground(t, s.notifyReplicas)

		s.Wake(txn.Waiting{Topic: "t", Broker: "a"})
		time.Sleep(time.Second)
		w.Want(t)

		s.WakeAll(txn.Waiting{Topic: "t", Broker: "a"})
		synctest.Wait()
		w.Want(t, "notify")
	})
}

// TestPoll: a poll wakes the workers of the groups that wait in the database.
func TestPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{WaitingGroups: []txn.Group{onA, {Topic: "u"}, {}}}
		s := setup(w)
		schedule(t, s.scheduler)

		s.poll(t.Context(), false)
		synctest.Wait()

		calls := slices.Sorted(slices.Values(w.Calls()))
		deliverytest.WantCalls(t, calls, "claim of a b", "claim t of a", "groups", `scan after ""`)
	})
}

// TestPollsLeaveTimeForDeliveries: on a slow database, a backlog is not searched
// all the time, however often other replicas notify.
func TestPollsLeaveTimeForDeliveries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{WaitingGroups: []txn.Group{onA}, QueryTime: 200 * time.Millisecond}
		s := setup(w)

		polls := 0
		for began := time.Now(); time.Since(began) < 6*time.Second; polls++ {
			s.poll(t.Context(), false)
		}

		if polls != 3 {
			t.Errorf("got %d polls in 6 s, want 3", polls)
		}
	})
}

// TestOwnRowsDoNotWaitForAPoll: a poll finds many topics, and each has a slow scan. A
// new row of this process waits only for the running one, and all topics get their scan.
func TestOwnRowsDoNotWaitForAPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const topics = 200
		w := &world{QueryTime: 10 * time.Millisecond}
		for i := range topics {
			w.WaitingGroups = append(w.WaitingGroups, txn.Group{Topic: fmt.Sprint("other-", i)})
		}
		s := setup(w)
		schedule(t, s.scheduler)

		go s.poll(t.Context(), false)
		time.Sleep(2 * w.QueryTime)
		s.Wake(txn.Waiting{Topic: "t", Broker: "a"})
		time.Sleep(time.Minute)

		calls := w.Calls("groups")
		if got := slices.Index(calls, "claim t of a"); got < 0 || got > 2 {
			t.Errorf("got the new row's claim after %d scans, want at most 2", got)
		}
		if got := len(calls) - 1; got != topics {
			t.Errorf("got %d scans, want %d", got, topics)
		}
	})
}

// TestGauges: while pending rows cannot be read, the age of the oldest grows,
// and the counts are absent. Rows of a silent broker get a reason.
func TestGauges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Silent: "b"}
		s := setup(w)
		registry := prometheus.NewRegistry()
		registry.MustRegister(s.gauges)

		want := func(values ...float64) {
			t.Helper()

			families, err := registry.Gather()
			var got []float64
			// Sorted by name: oldest, parked, pending, reading failed,
			// stranded, scheduled late.
			for _, family := range families {
				got = append(got, family.GetMetric()[0].GetGauge().GetValue())
			}

			if err != nil || !slices.Equal(got, values) {
				t.Errorf("got the gauges %v, %v, want %v", got, err, values)
			}
		}

		count := func(p txn.Pending, err error) {
			time.Sleep(gaugesInterval)
			w.Count = p
			w.CountErr = err
			s.gauges.measure(t.Context())
		}

		want(0, 0) // nothing was read yet

		count(txn.Pending{Count: 3, Parked: 1, Oldest: time.Minute, Overdue: 7 * time.Second}, nil)
		w.Want(t, "count", "reason in rows of b: "+txn.SilentBrokerReason("b"))
		want(60, 1, 3, 0, 2, 7)
		if got := s.Degraded(); len(got) != 1 || got[0].Name != "stranded:b" {
			t.Errorf("got %v, want messages stranded at b", got)
		}

		count(txn.Pending{}, deliverytest.ErrAway)
		want(65, 1, 2)

		count(txn.Pending{}, nil)
		want(0, 0, 0, 0, 0)

		// Rows may have become pending since the last count, so the age grows.
		count(txn.Pending{}, deliverytest.ErrAway)
		want(gaugesInterval.Seconds(), 1)
	})
}

// connectedLogs has a connection to each broker, and nothing else.
type connectedLogs struct{ repair.Logs }

func (connectedLogs) Connection(string) uint64 { return 1 }

// TestHoldAppliesToAllRequests: any new message could take an offset that a group has passed.
func TestHoldAppliesToAllRequests(t *testing.T) {
	for _, ordered := range []bool{false, true} {
		s := setup(new(world), func(p *Ports) { p.Logs = connectedLogs{} })
		at := txn.Waiting{Topic: "t", Broker: "a", Ordered: ordered}
		lease := txn.Lease{WriteBefore: time.Now().Add(time.Hour)}

		s.courier.Holds().Hold("a", 1)
		if !s.IsHeld(at, lease) || s.Outlook(at) == txn.OutlookPrompt || s.Takes(at) {
			t.Errorf("ordered %t: got a message that may go on during the hold", ordered)
		}

		s.courier.Holds().Release("a", 1, "t")
		whole := txn.Waiting{Topic: "whole", Broker: "a", Ordered: ordered}
		if !s.IsHeld(at, lease) || s.Takes(at) || s.IsHeld(whole, lease) || s.Outlook(whole) != txn.OutlookPrompt {
			t.Errorf("ordered %t: got a partial hold that does not tell the topics apart", ordered)
		}

		s.courier.Holds().Release("a", 1)
		if s.IsHeld(at, lease) || s.Outlook(at) != txn.OutlookPrompt {
			t.Errorf("ordered %t: got a message that waits after the hold", ordered)
		}
	}
}

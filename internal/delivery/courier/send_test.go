package courier

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// resultLetters returns the first letter of each result: unsent is "-", and unconfirmed "?".
func resultLetters(outcomes []Outcome) (letters string) {
	for _, o := range outcomes {
		letters += string("-sfp?rm"[o.Result])
	}
	return letters
}

func TestSendRows(t *testing.T) {
	first := map[string]int{"1": maxBatchBytes}
	for name, tc := range map[string]struct {
		world   *world
		claims  string
		results string
		paused  bool
		log     []string
	}{
		"one batch": {&world{}, "1 2 3", "sss", false, []string{"send 1 2 3", "mark 1", "mark 2", "mark 3"}},
		"claimed before: visible ones are not sent": {&world{Copies: map[string]int{"2": 1}}, "1* 2* 3", "sfs", false,
			[]string{
				"mark 2",
				"event delivered of 2: an earlier attempt had made it visible",
				"send 1 3",
				"mark 1",
				"event delivered of 1",
				"mark 3",
			}},
		"claimed before, unclear: its key waits": {&world{UnsureID: "1"}, "1*/k 2/k 3/m 4", "p-ss", false,
			[]string{"send 3 4", "mark 3", "mark 4", "give 2 back", "give 1 back for 1s: searching"}},
		"a refused batch is halved": {&world{RefusedID: "3"}, "1 2 3 4", "ssrs", false,
			[]string{
				"send 1 2 3 4", "send 1 2", "send 3 4", "send 3", "send 4", "mark 1", "mark 2",
				"park 3: " + deliverytest.TooLarge, "mark 4",
			}},
		"a parked message stops its key only": {&world{RefusedID: "1"}, "1/k 2/m 3/k 4", "rs-s", false,
			[]string{
				"send 1 2 3 4", "send 1 2", "send 1", "send 2", "send 4", "park 1: " + deliverytest.TooLarge, "mark 2",
				"mark 4", "give 3 back",
			}},
		"not sent: all are given back": {&world{SendErrs: []error{deliverytest.ErrUnsent}}, "1 2", "--", true,
			[]string{
				"send 1 2", "event delivery_failed of 1: unreachable",
				"event delivery_failed of 2: unreachable", "give 1 2 back: unreachable",
			}},
		"busy": {
			&world{SendErrs: []error{deliverytest.ErrBusy}},
			"1",
			"-",
			true,
			[]string{"send 1", "event delivery_failed of 1: busy", "give 1 back: busy"},
		},
		"no answer: the lease is kept, and nothing follows": {
			&world{SendErrs: []error{deliverytest.ErrMaybeSent}, Sizes: first},
			"1 2 3",
			"?--",
			true,
			[]string{"send 1", "event delivery_unconfirmed of 1: silent", "give 2 3 back: silent"},
		},
		"a part was sent before": {
			&world{SendErrs: []error{nil, deliverytest.ErrUnsent}, Sizes: first},
			"1 2",
			"s-",
			true,
			[]string{
				"send 1", "send 2", "event delivery_failed of 2: unreachable", "mark 1",
				"give 2 back: unreachable",
			},
		},
		"the queue is gone": {&world{SendErrs: []error{deliverytest.ErrNoQueue}, RemovedFor: 3}, "1 2/k", "mm", false,
			[]string{"send 1 2", "move 1" + movedOut, "wake t on b", "move 2" + movedOut, "wake t on b"}},
		"the broker says so, and the queue is there": {
			&world{SendErrs: []error{deliverytest.ErrNoQueue}},
			"1",
			"-",
			true,
			[]string{"send 1", "event delivery_failed of 1: no queue", "give 1 back: no queue"},
		},
		"nobody reads the queue: nothing is sent": {
			&world{QueueUnread: true, RemovedFor: 2}, "1", "m", false,
			[]string{"move 1" + movedOut, "wake t on b"},
		},
		"it is back after the first": {
			&world{QueueUnread: true, RemovedFor: 2},
			"1 2 3",
			"mmm",
			false,
			[]string{"move 1" + movedOut, "wake t on b", "give 2 3 back"},
		},
		"it is back: later batches of a key wait": {
			&world{SendErrs: []error{deliverytest.ErrNoQueue}, RemovedFor: 1, Sizes: first},
			"1/k 2/k 3",
			"m-s",
			false,
			[]string{"send 1", "send 3", "mark 3", "give 2 1 back"},
		},
		"a lease gets too old: the broker is not paused": {
			&world{SendTime: timing.WriteTimeout + 1, Sizes: first},
			"1 2 3/k",
			"s--",
			false,
			[]string{"send 1", "mark 1", "give 2 3 back"},
		},
		"a lease gets too old during its send": {
			&world{SendTime: timing.WriteTimeout + 1, SendErrs: []error{deliverytest.ErrUnsent}},
			"1",
			"-",
			false,
			[]string{"send 1", "give 1 back"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := setup(tc.world)
				claims := deliverytest.Claims(strings.Fields(tc.claims)...)

				if got := resultLetters(d.SendRows(t.Context(), claims)); got != tc.results {
					t.Errorf("got the results %s, want %s", got, tc.results)
				}

				deliverytest.WantCalls(t, tc.world.Calls("look"), tc.log...)
				if paused := !d.availability.IsOpen(txn.Group{Broker: "a", Topic: "t"}); paused != tc.paused {
					t.Errorf("got the topic paused: %t, want %t", paused, tc.paused)
				}
			})
		})
	}
}

// TestALateMessageStopsItsKey: later rows of the key wait, even if their
// leases end later. A batch has the earliest deadline of its rows.
func TestALateMessageStopsItsKey(t *testing.T) {
	w := &world{Sizes: map[string]int{"1": maxBatchBytes}}
	all := deliverytest.Claims("1/k", "2/k", "3/m", "4")
	all[0].Lease.WriteBefore = time.Now().Add(-time.Second)
	all[2].Lease.WriteBefore = all[3].Lease.WriteBefore.Add(time.Second)

	got := resultLetters(setup(w).Send(t.Context(), all))
	if got != "--ss" || !slices.Equal(w.Deadlines, []time.Time{all[3].Lease.WriteBefore}) {
		t.Errorf("got the results %s, written before %v, want --ss, before %v",
			got, w.Deadlines, all[3].Lease.WriteBefore)
	}
}

// TestBatches: batches are bounded in bytes and in messages, and keep the order
// of each queue. Queues do not wait for one another. Behind a proxy, each
// message goes alone.
func TestBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Sizes: map[string]int{"1": maxBatchBytes / 2, "2": maxBatchBytes / 2, "4": maxBatchBytes}}
		setup(w).Send(t.Context(), deliverytest.Claims("1", "2", "3", "4", "5"))
		w.Want(t, "send 1 2", "send 3", "send 4", "send 5")

		setup(w).Send(t.Context(), slices.Repeat(deliverytest.Claims("0"), MaxBatchCount+1))
		w.Want(t, "send"+strings.Repeat(" 0", MaxBatchCount), "send 0")

		setup(w, func(p *Ports) { p.Index = nil }).Send(t.Context(), deliverytest.Claims("6/k", "7/k"))
		w.Want(t, "send 6", "send 7")

		w.SendTime = time.Second
		start := time.Now()
		setup(w).Send(t.Context(), deliverytest.Claims("6", "7@", "8"))
		if time.Since(start) != time.Second {
			t.Errorf("two queues took %s, want them at once", time.Since(start))
		}
		deliverytest.WantCalls(t, slices.Sorted(slices.Values(w.Calls())), "send 6 8", "send 7")
	})
}

// TestManyInDoubt: if there is no time to look for all messages of a claim, the
// first ones are sent, and the others are not.
func TestManyInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all []txn.Claim
		for i := range 1000 {
			all = append(all, deliverytest.Claims(fmt.Sprint(i, "*/k"))...)
		}
		w := &world{SearchTime: 400 * time.Millisecond} // three rounds of 32 fit into the time to write

		got := resultLetters(setup(w).Send(t.Context(), all))
		if want := strings.Repeat("s", 96) + strings.Repeat("-", 904); got != want {
			t.Errorf("got the results %s, want the first 96 sent", got)
		}
	})
}

func TestPausedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := setup(new(world))
		g := txn.Group{Broker: "a", Topic: "t"}

		time.Sleep(d.health.PauseTopic(g, deliverytest.ErrUnsent))
		if a := d.availability; !slices.Equal(a.Brokers("t"), []string{"b"}) || len(a.Brokers("other")) != 2 {
			t.Error("want this topic on this broker paused, and nothing else")
		}

		time.Sleep(time.Nanosecond)
		d.Send(t.Context(), deliverytest.Claims("1"))
		if got := d.health.PauseTopic(g, deliverytest.ErrUnsent); got != timing.FirstBackoff {
			t.Errorf("got a pause of %s for the first failure after a delivery, want %s", got, timing.FirstBackoff)
		}
	})
}

func TestOpenBrokers(t *testing.T) {
	for name, tc := range map[string]struct {
		world *world
		want  []string
	}{
		"silent":                   {&world{Silent: "a"}, []string{"b"}},
		"does not store":           {&world{Full: "b"}, []string{"a"}},
		"gone, and no more listed": {&world{Silent: "c", Retired: []string{"c"}}, []string{"a", "b", "c"}},
	} {
		if got := setup(tc.world).availability.Brokers("t"); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

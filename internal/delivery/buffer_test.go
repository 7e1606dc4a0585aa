package delivery

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

var onA = txn.Group{Broker: "a", Topic: "t"}

// TestOutboxGoesOn: the outbox claims rows of a group until none is left, but
// not while the broker accepts no messages.
func TestOutboxGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{OutboxRows: deliverytest.Claims("1")}
		s := setup(w)
		schedule(t, s.scheduler)

		s.dispatcher.wakeGroup(onA)
		synctest.Wait()
		w.Want(t, "claim t of a", "send 1", "mark 1", "flush", "claim t of a")

		w.Full = "a"
		s.dispatcher.wakeGroup(onA)
		synctest.Wait()
		w.Want(t)
	})
}

// TestBuffer: rows of this process are sent from memory, in batches, without a
// query to the database. Their attempts end after their results are stored.
func TestBuffer(t *testing.T) {
	const ends = "attempt committed: true"
	for name, tc := range map[string]struct {
		world *world
		log   []string
	}{
		"sent": {&world{}, []string{"send 1 2", "mark 1", "mark 2", ends, ends}},
		"not sent": {
			&world{SendErrs: []error{deliverytest.ErrUnsent}},
			[]string{"send 1 2", "give 1 2 back: unreachable", ends, ends},
		},
		"may be sent": {&world{SendErrs: []error{deliverytest.ErrMaybeSent}}, []string{"send 1 2", ends, ends}},
	} {
		t.Run(name, func(t *testing.T) {
			s := setup(tc.world)
			for _, c := range deliverytest.Claims("1", "2") {
				if !s.Buffer(c) {
					t.Fatal("not taken")
				}
			}

			for s.dispatcher.Step(t.Context(), onA) {
			}

			deliverytest.WantCalls(t, tc.world.Calls("event"), tc.log...)
		})
	}
}

// TestSentRowsAreForgotten: a step sends only its own rows, and keeps no body
// in memory afterwards.
func TestSentRowsAreForgotten(t *testing.T) {
	w := &world{}
	s := setup(w)
	g := s.dispatcher.group(onA)

	for _, ids := range [][]string{{"1", "2"}, {"3"}} {
		for _, c := range deliverytest.Claims(ids...) {
			c.Message.Body = []byte("{}")
			s.Buffer(c)
		}

		if got := s.dispatcher.sendBuffered(t.Context(), g); got != len(ids) {
			t.Errorf("got %d rows, want %d", got, len(ids))
		}
		for _, c := range g.sending[:cap(g.sending)] {
			if c.Message.Body != nil {
				t.Errorf("the body of message %s is still in memory", c.Message.TxID)
			}
		}
	}

	deliverytest.WantCalls(t, w.Calls("event", "mark", "attempt"), "send 1 2", "send 3")
}

// TestOutboxGathers: after several messages the outbox pauses, so that the next
// ones share a request. It does not pause after a single message, or while rows
// wait in the database.
func TestOutboxGathers(t *testing.T) {
	for name, tc := range map[string]struct {
		ids   []string
		waits bool
		pause time.Duration
	}{
		"one":               {ids: []string{"1"}},
		"three":             {ids: []string{"1", "2", "3"}, pause: 3 * time.Millisecond},
		"many":              {ids: strings.Split("abcdefghijklmnopqrstuvwxyz", ""), pause: 20 * time.Millisecond},
		"rows in the table": {ids: []string{"1", "2", "3"}, waits: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := setup(&world{OutboxRows: deliverytest.Claims("old")})
				for _, c := range deliverytest.Claims(tc.ids...) {
					s.Buffer(c)
				}
				if tc.waits {
					s.dispatcher.wakeGroup(onA)
				}

				began := time.Now()
				if more := s.dispatcher.Step(t.Context(), onA); !more || time.Since(began) != tc.pause {
					t.Errorf("got more %t after %s, want true after %s", more, time.Since(began), tc.pause)
				}
			})
		})
	}
}

// TestSweep: buffered rows that cannot be sent soon are given back. The others
// are sent, even if their wake-up came too early.
func TestSweep(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(w *world)
		want   string
	}{
		"the broker stores nothing": {func(w *world) { w.Full = "a" }, "give 1 back"},
		"the lease ends":            {func(*world) { time.Sleep(2 * timing.WriteTimeout) }, "give 1 back"},
		"nothing is wrong":          {func(*world) {}, "send 1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{}
				s := setup(w)
				s.Buffer(deliverytest.Claims("1")[0])

				tc.change(w)
				schedule(t, s.scheduler)
				s.dispatcher.sweep(t.Context())
				synctest.Wait()

				deliverytest.WantCalls(t, w.Calls("mark", "attempt"), tc.want)
			})
		})
	}
}

// TestBufferKeepsDeadlines: rows do not arrive in the order in which their
// leases began, because some COMMITs take longer. A row that arrives too late,
// because the process was stopped, is not accepted.
func TestBufferKeepsDeadlines(t *testing.T) {
	w := &world{}
	s := setup(w)
	all := deliverytest.Claims("1", "2", "3", "4")
	first := time.Now().Add(time.Minute)

	for i, before := range []time.Time{
		first.Add(time.Minute), first, first.Add(time.Hour), time.Now().Add(-time.Millisecond),
	} {
		all[i].Lease.WriteBefore = before
		if taken := s.Buffer(all[i]); taken != (i < 3) {
			t.Errorf("%d: taken: %t", i+1, taken)
		}
	}

	s.dispatcher.Step(t.Context(), onA)
	deliverytest.WantCalls(t, w.Calls("mark", "attempt"), "send 2 1 3")
}

// TestBufferIsBounded: rows in memory are bounded, and sending them makes room
// for others. A stop gives them back.
func TestBufferIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		s := setup(w)
		large := deliverytest.Claims("1")[0]
		large.Message.Body = make([]byte, bufferBytes/4)

		fill := func(c txn.Claim) (n int) {
			for s.Takes(txn.Waiting{Topic: "t", Broker: "a"}) && s.Buffer(c) {
				n++
			}
			if s.Buffer(c) {
				t.Error("a full buffer takes a row")
			}
			return n
		}

		if got := fill(large); got != 4 {
			t.Errorf("got %d large rows taken, want 4", got)
		}

		s.dispatcher.Step(t.Context(), onA)
		if got := fill(deliverytest.Claims("2")[0]); got != bufferCount {
			t.Errorf("got %d small rows taken, want %d", got, bufferCount)
		}

		if left := s.dispatcher.buffer.close(); len(left) != bufferCount || fill(large) != 0 {
			t.Errorf("got %d rows at the stop, want %d, and none taken afterwards", len(left), bufferCount)
		}
	})
}

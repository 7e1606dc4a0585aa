package courier

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

const (
	movedOut  = " to b:2: queue a:1 was removed, or is not read any more"
	movedGone = " to b:2: broker a was declared gone for good"
)

func TestEndHalf(t *testing.T) {
	const (
		look        = "look for 1"
		commit      = "commit 1"
		done        = "event delivered of 1"
		wake        = "wake t on b"
		unconfirmed = "event delivery_unconfirmed of 1: silent"
	)

	waits := "give 1 back for 1s: " + errNotExpired.Detail
	there := map[string]int{"1": 1}
	unexpired := timing.QuietPeriod() + time.Second
	failed := func(why string) []string { // the third claim pauses four times as long as the first
		return []string{"event delivery_failed of 1: " + why, "defer 1 for 2s: " + why[:min(len(why), 24)]}
	}

	for name, tc := range map[string]struct {
		world *world
		want  bool
		log   []string
	}{
		"ended":                              {&world{}, true, []string{look, commit, "mark 1", done}},
		"not expired: the row waits as long": {&world{Lag: unexpired}, false, []string{waits}},
		"visible already: nothing is sent": {
			&world{Copies: there},
			true,
			[]string{look, "mark 1", done + ": an earlier attempt had made it visible"},
		},
		"it cannot be looked for: nothing is sent": {
			&world{FindErr: deliverytest.ErrUnsent},
			false,
			append([]string{look}, failed("unreachable")...),
		},
		"its queue is being read: asked again soon": {
			&world{FindErr: deliverytest.ErrSearching},
			false,
			[]string{look, "give 1 back for 1s: searching"},
		},
		"the broker may execute it: lease kept": {
			&world{SendErrs: []error{deliverytest.ErrMaybeSent}}, false, []string{look, commit, unconfirmed},
		},
		"not sent: given back": {
			&world{SendErrs: []error{deliverytest.ErrUnsent}},
			false,
			append([]string{look, commit}, failed("unreachable")...),
		},
		"no half message any more: the body": {
			&world{SendErrs: []error{deliverytest.ErrHalfGone}},
			true,
			[]string{look, commit, "send 1", "mark 1", done},
		},
		"neither half message nor answer": {
			&world{SendErrs: []error{deliverytest.ErrHalfGone, deliverytest.ErrMaybeSent}},
			false,
			[]string{look, commit, "send 1", unconfirmed},
		},
		"queue removed: another one, and rollback": {
			&world{RemovedFor: 1},
			false,
			[]string{look, "move 1" + movedOut, wake, "rollback 1"},
		},
		"removed after it was read there": {
			&world{RemovedFor: 1, Copies: there}, false, []string{look, "move 1" + movedOut, wake},
		},
		"removed, and the lease lost": {
			&world{RemovedFor: 1, LeaseLost: true}, false, []string{look, "move 1" + movedOut},
		},
		"nobody knows whether the queue is there": {
			&world{RemovedErr: deliverytest.ErrAway}, false, failed("the broker could not be asked"),
		},
		"removed, and no queue is there": {
			&world{RemovedFor: 1, ChooseErr: deliverytest.ErrNoQueue},
			false,
			append([]string{look}, failed("no queue")...),
		},
		"removed and not expired": {&world{RemovedFor: 1, Lag: unexpired}, false, []string{waits}},
		"a retired broker is back, and has it": {&world{RemovedFor: 1, Retired: []string{"a"}, Copies: there}, true,
			[]string{look, look, "mark 1", done + ": an earlier attempt had made it visible"}},
		"a retired broker is back, and lacks it": {
			&world{RemovedFor: 1, Retired: []string{"a"}},
			false,
			[]string{look, "move 1" + movedGone, wake, "rollback 1"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := deliverytest.Claims("1h**")[0]
				c.FreeSince = time.Now()

				if got := setup(tc.world).EndHalf(t.Context(), c, ByResolver); got != tc.want {
					t.Errorf("got %t, want %t", got, tc.want)
				}
				tc.world.Want(t, tc.log...)
			})
		})
	}
}

// TestEndHalfTooLate: a claim whose lease cannot be renewed in time is given back.
// A late claim is no failure, so the row has no backoff.
func TestEndHalfTooLate(t *testing.T) {
	w := &world{LeaseLost: true}
	c := deliverytest.Claims("1h**")[0]
	c.Lease.WriteBefore = time.Now().Add(-time.Millisecond)

	if setup(w).EndHalf(t.Context(), c, ByResolver) {
		t.Error("got the message delivered, want it given back")
	}
	w.Want(t, "look for 1", "renew 1", "give 1 back")
}

// TestSlowSearchEndsHalf: the search and the look at the half message together take
// longer than the time to write.
func TestSlowSearchEndsHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{SearchTime: 2 * time.Second, SendTime: time.Second, SendErrs: []error{deliverytest.ErrHalfGone}}

		setup(w).EndHalf(t.Context(), deliverytest.Claims("1h**")[0], ByResolver)

		w.Want(t, "look for 1", "renew 1", "commit 1", "renew 1", "send 1", "mark 1", "event delivered of 1")
	})
}

// setupWithHolds returns a courier whose broker is released.
func setupWithHolds(w *world) *Courier {
	d := setup(w, func(p *Ports) { p.Connection = func(string) uint64 { return 1 } })
	d.holds.Release("a", 1)

	return d
}

// TestRenewalKeepsOrderAcrossRepair: a repair that ends during the search may have made
// earlier messages of the key pending again.
func TestRenewalKeepsOrderAcrossRepair(t *testing.T) {
	for _, spec := range []string{"1h**/k", "1**/k"} {
		synctest.Test(t, func(t *testing.T) {
			w := &world{SearchTime: 2 * time.Second}
			d := setupWithHolds(w)
			time.AfterFunc(w.SearchTime/2, func() { d.holds.Release("a", 1) })

			d.deliverParts(t.Context(), SplitByKey(deliverytest.Claims(spec)), map[string]bool{})

			w.Want(t, "look for 1", "renew 1", "give 1 back")
		})
	}
}

// TestBodyWaitsForNewHold: the half message is gone because the broker has just lost
// its log. The body must not overtake the messages that the repair resends.
func TestBodyWaitsForNewHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{SendTime: time.Second, SendErrs: []error{deliverytest.ErrHalfGone}}
		d := setupWithHolds(w)
		time.AfterFunc(w.SendTime/2, func() { d.holds.Hold("a", 1) })

		d.EndHalf(t.Context(), deliverytest.Claims("1h**/k")[0], ByResolver)

		w.Want(t, "look for 1", "commit 1", "renew 1", "give 1 back")
	})
}

// TestSlowSearchSendsFirstRows: each claim delivers some rows, unless it has lost them.
func TestSlowSearchSendsFirstRows(t *testing.T) {
	for isLost, want := range map[bool][]Result{
		false: {Sent, Sent, Sent, Sent, Unsent},
		true:  {Unsent, Unsent, Unsent, Unsent, Unsent},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := &world{SearchTime: 2 * time.Second, LeaseLost: isLost}

			for i, o := range setup(w).SendRows(t.Context(), deliverytest.Claims("1*", "2", "3*", "4", "5")) {
				if o.Result != want[i] {
					t.Errorf("lost leases: %t: row %s has the result %d, want %d", isLost, o.Lease.ID, o.Result, want[i])
				}
			}
		})
	}
}

// TestGoal: the evidence has to cover all requests that the previous holder
// could have sent. A claim that sent nothing keeps its goal for the next claim,
// unless another holder came between them.
func TestGoal(t *testing.T) {
	for between, moves := range []bool{false, true} {
		w := &world{FindErr: deliverytest.ErrSearching}
		d := setup(w)
		c := deliverytest.Claims("1*")[0]
		c.FreeSince = time.Now()

		d.SendRows(t.Context(), []txn.Claim{c})
		want := c.FreeSince.Add(-timing.QuietPeriod())
		if !w.Goal.Equal(want) {
			t.Errorf("got evidence up to %s, want %s", w.Goal, want)
		}

		c.Lease.Epoch += 1 + int64(between)
		c.FreeSince = c.FreeSince.Add(time.Second)
		d.SendRows(t.Context(), []txn.Claim{c})
		if w.Goal.Equal(want) == moves {
			t.Errorf("after %d other holders: got evidence up to %s, want it moved from %s: %t",
				between, w.Goal, want, moves)
		}
	}
}

// TestEvidenceThatAlwaysLags: each new claim of a row moves the end of its last
// lease. The row must still be delivered, although the evidence lags by more
// than Timing.Quiet.
func TestEvidenceThatAlwaysLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Lag: timing.QuietPeriod() + time.Second}
		d := setup(w)

		for epoch := range int64(5) {
			c := deliverytest.Claims("1h")[0]
			c.Lease.Epoch = epoch
			c.FreeSince = time.Now()
			if d.EndHalf(t.Context(), c, ByResolver) {
				return
			}
			time.Sleep(time.Second)
		}

		t.Errorf("not delivered in five claims: %q", w.Calls())
	})
}

// TestRecount: if a message was delivered because an earlier delivery seemed to
// have failed, its copies are counted once, after RecountAfter.
func TestRecount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		d := setup(w)
		c := deliverytest.Claims("1h")[0]
		d.EndHalf(t.Context(), c, ByResolver)
		w.Calls() // forgets the calls so far
		w.Copies = map[string]int{"1": 3}

		time.Sleep(timing.RecountAfter - 1)
		d.RecountDue(t.Context())
		w.Want(t)

		time.Sleep(time.Nanosecond)
		d.RecountDue(t.Context())
		d.RecountDue(t.Context())
		w.Want(t, "look for 1")
		if got := suspected(t, d); got != 2 {
			t.Errorf("got %v suspected duplicates, want 2", got)
		}

		for range maxRecounts + 1 {
			d.recount(c)
		}
		if got := len(d.recounts.list); got != maxRecounts || d.recounts.list[0].claim.Message.Body != nil {
			t.Errorf("%d recounts are kept, want %d, without bodies", got, maxRecounts)
		}
	})
}

// TestRerouteGone: messages of a gone broker are moved without asking it.
// Messages that it may have made visible count as suspected duplicates.
func TestRerouteGone(t *testing.T) {
	w := &world{Retired: []string{"a"}, Silent: "a"}
	s := setup(w)
	all := deliverytest.Claims("1*", "2", "3")
	all[2].Message.Queue.Broker = "b"

	if rest := s.RerouteGone(t.Context(), all, ByResolver); len(rest) != 1 || rest[0].Lease.ID != "3" {
		t.Errorf("got the rest %+v, want the message of the other broker", rest)
	}
	w.Want(t, "move 1"+movedGone+"; it may have made the message visible before", "move 2"+movedGone, "wake t on b",
		"wake t on b")
	if got := suspected(t, s); got != 1 {
		t.Errorf("got %v suspected duplicates, want 1", got)
	}

	w.ChooseErr = deliverytest.ErrNoQueue
	s.RerouteGone(t.Context(), all, ByResolver)
	w.Want(t, "give 1 2 back for 2s: no queue")
}

// The time to write can also end inside the broker's client, which first reads
// the half message. That is no failure of the broker, so there is no backoff.
func TestEndHalfTooLateInTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{SendTime: timing.WriteTimeout + time.Millisecond, SendErrs: []error{deliverytest.ErrUnsent}}

		if setup(w).EndHalf(t.Context(), deliverytest.Claims("1h******")[0], ByResolver) {
			t.Error("got the message delivered, want it given back")
		}

		w.Want(t, "look for 1", "commit 1", "give 1 back: unreachable")
	})
}

// Rows that wait for evidence are released together, and not looked for.
func TestRowsWithoutEvidenceShareOneStatement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Lag: timing.QuietPeriod() + time.Second}
		claims := deliverytest.Claims("1*", "2*", "3*")
		for i := range claims {
			claims[i].FreeSince = time.Now()
		}

		setup(w).SendRows(t.Context(), claims)

		w.Want(t, "give 1 2 3 back for 1s: "+errNotExpired.Detail)
	})
}

// A check-back can reach a row that has moved to the outbox, and was never sent.
func TestEndHalfOfUnsentRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		d := setup(w)

		d.EndHalf(t.Context(), deliverytest.Claims("1")[0], ByCheckback)
		time.Sleep(timing.RecountAfter)
		d.RecountDue(t.Context())

		w.Want(t, "commit 1", "mark 1", "event delivered of 1")
	})
}

// While a broker is held, its repair decides which messages are lost.
func TestReopenLeavesHeldBrokerAlone(t *testing.T) {
	w := &world{}
	d := setup(w, func(p *Ports) { p.Connection = func(string) uint64 { return 1 } })
	c := deliverytest.Claims("1h")[0]

	if shown, err := d.Reopen(t.Context(), c.Message, c.Half); shown || err != nil {
		t.Errorf("got shown %t, %v, want neither", shown, err)
	}
	w.Want(t)
}

package flow

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// timedAnswer is the answer to a request, and how long it took.
type timedAnswer struct {
	t    *txn.Transaction
	err  error
	took time.Duration
}

func (w *world) submitInBackground(r txn.Request) <-chan timedAnswer {
	return w.submitInBackgroundContext(w.t.Context(), r)
}

func (w *world) submitInBackgroundContext(ctx context.Context, r txn.Request) <-chan timedAnswer {
	c := make(chan timedAnswer, 1)
	began := time.Now()
	go func() {
		t, err := w.service.Submit(ctx, r)
		c <- timedAnswer{t, err, time.Since(began)}
	}()

	synctest.Wait()
	return c
}

// TestFollowersShareTheAnswer: requests with the id of a running request
// (followers) get the answer of that request (the leader), even if the leader
// uses all the time of its stages.
func TestFollowersShareTheAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		release := make(chan struct{})
		w.run = func(a *txn.Attempt) txn.Outcome { <-release; return w.commit(a) }

		leader := w.submitInBackground(newRequest("plain", "tx-1"))
		other := newRequest("plain", "tx-1")
		other.ShardKey = "another"
		follower := w.submitInBackground(newRequest("plain", "tx-1"))
		stranger := w.submitInBackground(other)

		time.Sleep(w.stages("plain").Total())
		close(release)
		first := <-leader
		second := <-follower
		third := <-stranger

		wantState(t, first.t, first.err, txn.StateCommitted, txn.DeliveryDelivered)
		wantState(t, second.t, second.err, txn.StateCommitted, txn.DeliveryDelivered)
		if first.t.Replayed || !second.t.Replayed {
			t.Error("the follower's answer is one that repeats another, the leader's is not")
		}
		wantCode(t, third.err, txn.CodeIdempotencyMismatch)
	})
}

// TestFollowersGiveUpAfterTheirLeader: a follower gives up after its leader's
// deadline, whatever kind the follower asks for.
func TestFollowersGiveUpAfterTheirLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		release := make(chan struct{})
		w.run = func(a *txn.Attempt) txn.Outcome { <-release; return w.commit(a) }

		leader := w.submitInBackground(newRequest("ordered", "tx-1"))
		time.Sleep(time.Second)
		follower := <-w.submitInBackground(newRequest("outbox", "tx-1"))

		wantCode(t, follower.err, txn.CodeConflict)
		if e, _ := errors.AsType[*txn.Error](follower.err); e.RetryAfter == 0 {
			t.Error("it is not told when to try again")
		}
		if want := w.stages("ordered").Total() + txn.FollowSlack - time.Second; follower.took != want {
			t.Errorf("it followed for %s, want %s", follower.took, want)
		}

		close(release)
		<-leader
	})
}

// TestFollowerLeads: if the leader's client hangs up before anything was sent,
// a follower that still has time takes over. The other followers get its
// answer, as if they had followed it from the beginning.
func TestFollowerLeads(t *testing.T) {
	untilGone := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	for name, tc := range map[string]struct {
		hold   func(w *world) // makes the leader wait at some point
		after  time.Duration  // when the leader's client hangs up
		code   txn.Code       // of the follower's answer; empty: committed
		halves int            // number of half messages sent
	}{
		"while an earlier answer is looked for": {func(w *world) {
			w.find = func(ctx context.Context, _ string) (*txn.Transaction, error) {
				w.find = nil
				return nil, untilGone(ctx)
			}
		}, time.Second, "", 1},
		"while it is routed": {func(w *world) {
			w.route = func(ctx context.Context) (txn.Route, error) { w.route = nil; return txn.Route{}, untilGone(ctx) }
		}, time.Second, "", 1},
		"while its half message is sent": {func(w *world) {
			w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
				w.sendHalf = nil
				time.Sleep(2 * time.Second)
				return txn.Half{UniqKey: m.UniqKey, Broker: m.Queue.Broker}, nil
			}
		}, time.Second, "", 1},
		"while no half message can be stored": {func(w *world) {
			tries := 0
			w.sendHalf = func(context.Context, txn.Message) (txn.Half, error) {
				tries++
				if tries == txn.MaxSendTries {
					w.sendHalf = nil
				}
				time.Sleep(time.Second)
				return txn.Half{}, unsent(txn.ReasonUnreachable)
			}
		}, time.Second / 2, txn.CodeBrokerUnavailable, txn.MaxSendTries},
		"when it is late": {func(w *world) {
			w.find = func(context.Context, string) (*txn.Transaction, error) {
				w.find = nil
				time.Sleep(4 * time.Second)
				return nil, txn.ErrNotFound
			}
			w.route = func(ctx context.Context) (txn.Route, error) { w.route = nil; return txn.Route{}, untilGone(ctx) }
		}, 8 * time.Second, txn.CodeConflict, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.service.kinds["plain"].caution.requestsLeft.Store(cautiousRequests)
				tc.hold(w)

				ctx, hangUp := context.WithCancel(t.Context())
				leader := w.submitInBackgroundContext(ctx, newRequest("plain", "tx-1"))
				first := w.submitInBackground(newRequest("plain", "tx-1"))
				second := w.submitInBackground(newRequest("plain", "tx-1"))
				time.AfterFunc(tc.after, hangUp)
				<-leader

				replayed := 0
				for _, follower := range []<-chan timedAnswer{first, second} {
					got := <-follower
					if tc.code != "" {
						wantCode(t, got.err, tc.code)
						continue
					}
					wantState(t, got.t, got.err, txn.StateCommitted, txn.DeliveryDelivered)
					if got.t != nil && got.t.Replayed {
						replayed++
					}
				}

				halves := 0
				for _, record := range w.takeRecords() {
					if strings.HasPrefix(record, "half ") {
						halves++
					}
				}
				if halves != tc.halves {
					t.Errorf("got %d half messages, want %d", halves, tc.halves)
				}
				if tc.code == "" && replayed == 0 {
					t.Error("no answer says that it repeats another")
				}
			})
		})
	}
}

// TestFollowerLeadsForItself: if the leader's client hangs up, a follower with
// different content runs its own transaction and gets no mismatch error.
func TestFollowerLeadsForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.route = func(ctx context.Context) (txn.Route, error) {
			w.route = nil
			<-ctx.Done()
			return txn.Route{}, ctx.Err()
		}

		ctx, hangUp := context.WithCancel(t.Context())
		leader := w.submitInBackgroundContext(ctx, newRequest("plain", "tx-1"))
		other := newRequest("plain", "tx-1")
		other.ShardKey = "another"
		follower := w.submitInBackground(other)

		hangUp()
		<-leader
		got := <-follower

		wantState(t, got.t, got.err, txn.StateCommitted, txn.DeliveryDelivered)
		if got.t.ShardKey != "another" || got.t.Replayed {
			t.Errorf("got %+v, want an answer of its own", got.t)
		}
	})
}

// TestRepeatedRequestLearnsAnUnknownOutcome: a repeated request is answered as
// soon as the outcome is known.
func TestRepeatedRequestLearnsAnUnknownOutcome(t *testing.T) {
	for name, tc := range map[string]struct {
		committed, never bool
		state            txn.State
		took             time.Duration
		records          []string
	}{
		"committed": {true, false, txn.StateCommitted, 333 * time.Millisecond, nil},
		"never was": {
			false,
			false,
			txn.StateCommitted,
			333 * time.Millisecond,
			[]string{
				"half key-2", "reached half-sent", "reached committed", "commit key-2",
				"reached end-answered", "mark",
			},
		},
		"not known": {false, true, txn.StateUnknown, 2 * time.Second, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				var attempt *txn.Attempt
				w.run = func(a *txn.Attempt) txn.Outcome {
					attempt = a
					return txn.Outcome{Kind: txn.OutcomeUnknown, Err: errors.New("lost")}
				}

				got, err := w.submit("plain", "tx-1")
				wantState(t, got, err, txn.StateUnknown, txn.DeliveryNone)
				w.takeRecords()

				w.run = nil
				again := w.submitInBackground(newRequest("plain", "tx-1"))
				time.Sleep(333 * time.Millisecond)
				if tc.committed {
					w.commit(attempt)
				}
				if !tc.never {
					w.resolve("tx-1")
				}

				answer := <-again
				if answer.err != nil || answer.t.State != tc.state || answer.took != tc.took {
					t.Errorf("got %+v, %v after %s; want %s after %s",
						answer.t, answer.err, answer.took, tc.state, tc.took)
				}
				w.wantRecords(tc.records...)
			})
		})
	}
}

// TestUnknownOutcomeIsNobodyElses: while an outcome is unknown, a different
// request with the same id is told to try again, and Get returns what is known.
func TestUnknownOutcomeIsNobodyElses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run = func(*txn.Attempt) txn.Outcome { return txn.Outcome{Kind: txn.OutcomeUnknown, Err: errors.New("lost")} }
		_, _ = w.submit("plain", "tx-1")

		other := newRequest("plain", "tx-1")
		other.ShardKey = "another"
		_, err := w.service.Submit(t.Context(), other)
		wantCode(t, err, txn.CodeConflict)

		got, err := w.service.Get(t.Context(), "tx-1")
		wantState(t, got, err, txn.StateUnknown, txn.DeliveryNone)

		_, err = w.service.Redeliver(t.Context(), "tx-1", "")
		wantCode(t, err, txn.CodeConflict)

		_, err = w.service.Get(t.Context(), "tx-2")
		wantCode(t, err, txn.CodeNotFound)
	})
}

// TestStoredRefusalIsRepeated: a repeated request gets the stored refusal,
// marked as repeated.
func TestStoredRefusalIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run = func(a *txn.Attempt) txn.Outcome {
			w.commit(a)
			row := w.rows[a.Request.ID]
			row.State = txn.StateRolledBack
			row.Delivery = txn.DeliveryNone
			row.Rejection = &txn.Rejection{Message: "no"}
			return txn.Outcome{Kind: txn.OutcomeRejected, Transaction: row}
		}

		for _, replayed := range []bool{false, true} {
			_, err := w.submit("plain", "tx-1")
			e, ok := errors.AsType[*txn.Error](err)
			isFinalRefusal := ok && e.Code == txn.CodeRejected && e.Final
			if !isFinalRefusal || e.Replayed != replayed {
				t.Errorf("got %v, want a final refusal, repeated: %t", err, replayed)
			}
		}
	})
}

// TestOneKeyAtATime: requests of one ordered key run one at a time, and a request that
// waits longer than the kind's timeout is refused.
func TestOneKeyAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		release := make(chan struct{})
		w.run = func(a *txn.Attempt) txn.Outcome { <-release; return w.commit(a) }

		first := w.submitInBackground(newRequest("ordered", "tx-1"))
		second := <-w.submitInBackground(newRequest("ordered", "tx-2"))
		wantCode(t, second.err, txn.CodeOverloaded)
		if second.took != 5*time.Second {
			t.Errorf("it waited %s, want the kind's timeout", second.took)
		}

		close(release)
		wantState(t, (<-first).t, nil, txn.StateCommitted, txn.DeliveryDelivered)
		w.wantRecords("half key-1", "reached half-sent", "reached committed", "refresh", "commit key-1",
			"reached end-answered", "mark")
	})
}

package flow

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

func wantState(t *testing.T, got *txn.Transaction, err error, state txn.State, delivery txn.Delivery) {
	t.Helper()
	if err != nil || got.State != state || got.Delivery != delivery {
		t.Errorf("got %+v, error %v; want %s, %s", got, err, state, delivery)
	}
}

func wantCode(t *testing.T, err error, code txn.Code) {
	t.Helper()
	if err == nil || txn.CodeOf(err) != code {
		t.Errorf("got %v, want %s", err, code)
	}
}

var replyLost = &txn.SendError{Outcome: txn.MaybeSent, Reason: txn.ReasonSilent}

func unsent(why txn.SendReason) error { return &txn.SendError{Outcome: txn.Unsent, Reason: why} }

// hang blocks until ctx ends, like a server that never answers.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestCommitIsEndedAndMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)

		got, err := w.submit("plain", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
		w.wantRecords("half key-1", "reached half-sent", "reached committed", "commit key-1",
			"reached end-answered", "mark")

		got, err = w.submit("plain", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
		if !got.Replayed {
			t.Error("the second answer does not say that it repeats the first")
		}
		w.wantRecords("half key-2", "reached half-sent", "rollback key-2")
	})
}

// TestWhatTheHalfMessageIsTold: the half message is committed if the row is
// committed, rolled back if the row can never be committed, and left alone
// while neither is certain.
func TestWhatTheHalfMessageIsTold(t *testing.T) {
	refused := &txn.Transaction{ID: "tx-1", State: txn.StateRolledBack, Rejection: &txn.Rejection{Message: "no"}}
	for name, tc := range map[string]struct {
		outcome     txn.Outcome
		wantRecords []string
		code        txn.Code
	}{
		"rejected": {
			txn.Outcome{Kind: txn.OutcomeRejected, Transaction: refused},
			[]string{"rollback key-1"},
			txn.CodeRejected,
		},
		"failed": {
			txn.Outcome{Kind: txn.OutcomeFailed, Err: txn.DatabaseUnavailable(nil, "no")},
			[]string{"rollback key-1"},
			txn.CodeDatabaseUnavailable,
		},
		"taken": {
			txn.Outcome{Kind: txn.OutcomeTaken, Transaction: &txn.Transaction{ID: "tx-1", State: txn.StateCommitted}},
			[]string{"rollback key-1"},
			txn.CodeIdempotencyMismatch,
		},
		"unknown": {txn.Outcome{Kind: txn.OutcomeUnknown, Err: errors.New("lost")}, []string{"undecided"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.run = func(*txn.Attempt) txn.Outcome { return tc.outcome }

				got, err := w.submit("plain", "tx-1")
				if tc.code == "" {
					wantState(t, got, err, txn.StateUnknown, txn.DeliveryNone)
				} else {
					wantCode(t, err, tc.code)
				}
				w.wantRecords(append([]string{"half key-1", "reached half-sent"}, tc.wantRecords...)...)
			})
		})
	}
}

// TestEndThatIsNotConfirmed: the lease is released only when END_TRANSACTION is
// certainly not under way, and the message counts as delivered only when the
// broker has confirmed it.
func TestEndThatIsNotConfirmed(t *testing.T) {
	for name, tc := range map[string]struct {
		err  error
		gone bool // the message's queue was removed
		more []string
	}{
		"reply lost": {err: replyLost, more: []string{"commit key-1", "reached end-answered"}},
		"not sent": {
			err:  unsent(txn.ReasonUnreachable),
			more: []string{"commit key-1", "reached end-answered", "release", "wake", "rollback key-1"},
		},
		"queue is not": {gone: true, more: []string{"reached end-answered", "release", "wake", "rollback key-1"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.end = func(context.Context, txn.Decision, time.Time) error { return tc.err }
				w.readable = func() bool { return !tc.gone }

				got, err := w.submit("plain", "tx-1")
				wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
				w.wantRecords(append([]string{"half key-1", "reached half-sent", "reached committed"}, tc.more...)...)
			})
		})
	}
}

// TestRefusedEndIsRepeated: if the broker cannot read the half message yet, it
// has not executed END_TRANSACTION, so the request is repeated.
func TestRefusedEndIsRepeated(t *testing.T) {
	for name, tc := range map[string]struct {
		readable time.Duration
		delivery txn.Delivery
	}{
		"until it can": {200 * time.Millisecond, txn.DeliveryDelivered},
		"not for ever": {time.Hour, txn.DeliveryPending},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				began := time.Now()
				w.end = func(context.Context, txn.Decision, time.Time) error {
					if time.Since(began) < tc.readable {
						return unsent(txn.ReasonHalfGone)
					}
					return nil
				}

				got, err := w.submit("plain", "tx-1")
				wantState(t, got, err, txn.StateCommitted, tc.delivery)
				if took := time.Since(began); took > w.timing.EndTimeout {
					t.Errorf("it was repeated for %s, longer than %s", took, w.timing.EndTimeout)
				}
			})
		})
	}
}

func TestLateLeaseIsRenewed(t *testing.T) {
	for name, held := range map[string]bool{"held": true, "lost": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.run = func(a *txn.Attempt) txn.Outcome {
					o := w.commit(a)
					time.Sleep(w.timing.WriteTimeout + time.Millisecond) // the process was held up
					return o
				}
				w.renew = func(_ context.Context, l txn.Lease) (txn.Lease, bool, error) {
					l.WriteBefore = time.Now().Add(w.timing.WriteTimeout)
					return l, held, nil
				}
				w.end = func(_ context.Context, _ txn.Decision, writeBefore time.Time) error {
					if !time.Now().Before(writeBefore) {
						t.Errorf("the end may be written until %s, which is over", writeBefore)
					}
					return nil
				}

				got, err := w.submit("plain", "tx-1")
				records := []string{"half key-1", "reached half-sent", "reached committed", "renew"}
				if held {
					wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
					w.wantRecords(append(records, "refresh", "commit key-1", "reached end-answered", "mark")...)
				} else {
					wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
					w.wantRecords(records...)
				}
			})
		})
	}
}

// TestNotAtTheHead: an ordered message waits a moment for earlier ones, and is
// then left to the dispatcher.
func TestNotAtTheHead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run = func(a *txn.Attempt) txn.Outcome {
			o := w.commit(a)
			o.Head = false
			return o
		}
		w.awaitHead = func(ctx context.Context) bool { return hang(ctx) == nil }

		began := time.Now()
		got, err := w.submit("ordered", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
		w.wantRecords("half key-1", "reached half-sent", "reached committed", "release", "wake", "rollback key-1")
		if took := time.Since(began); took != w.timing.KeyHeadTimeout {
			t.Errorf("it waited %s, want %s", took, w.timing.KeyHeadTimeout)
		}
	})
}

func TestWithoutAHalfMessage(t *testing.T) {
	unavailable := txn.BrokerUnavailable(nil, "no queue")
	for name, tc := range map[string]struct {
		kind    string
		change  func(*world)
		records []string
		code    txn.Code
	}{
		"outbox, cannot be buffered": {"outbox", func(w *world) { w.silent = true }, nil, ""},
		"fallback, silent broker":    {"fallback", func(w *world) { w.silent = true }, nil, ""},
		"fallback, no queue": {
			"fallback",
			func(w *world) { w.route = func(context.Context) (txn.Route, error) { return txn.Route{}, unavailable } },
			nil,
			"",
		},
		"no fallback, no queue": {
			"plain",
			func(w *world) { w.route = func(context.Context) (txn.Route, error) { return txn.Route{}, unavailable } },
			nil,
			txn.CodeBrokerUnavailable,
		},
		"fallback, not sent twice": {"fallback", notStored(replyLost, 0), []string{"half key-1", "half key-2"}, ""},
		"fallback, slow":           {"fallback", notStored(replyLost, 2*time.Second), []string{"half key-1"}, ""},
		"fallback, refused": {
			"fallback",
			notStored(&txn.SendError{Outcome: txn.RefusedForGood, Reason: txn.ReasonTooLarge, Detail: "large"}, 0),
			[]string{"half key-1"},
			txn.CodePayloadTooLarge,
		},
		"no fallback": {
			"plain", notStored(replyLost, 0), []string{"half key-1", "half key-2"},
			txn.CodeBrokerUnavailable,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				tc.change(w)
				var via txn.Via
				var half txn.Half
				w.run = func(a *txn.Attempt) txn.Outcome {
					via = a.Via
					half = a.Half
					return w.commit(a)
				}

				got, err := w.submit(tc.kind, "tx-1")
				if tc.code != "" {
					wantCode(t, err, tc.code)
					w.wantRecords(tc.records...)
					return
				}

				wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
				w.wantRecords(append(tc.records, "reached half-sent", "reached committed", "wake")...)
				last := fmt.Sprintf("key-%d", len(tc.records)+1)
				if via != txn.ViaOutbox || half.CommitLogOffset != txn.NoHalf || half.UniqKey != last {
					t.Errorf("the row names %+v by %s, want %s without a half message", half, via, last)
				}
			})
		})
	}
}

// TestBuffered: the process sends the message of a row without a half message
// from memory, unless the memory is full.
func TestBuffered(t *testing.T) {
	for name, tc := range map[string]struct {
		body    txn.BodySource
		full    bool
		records []string
		left    string
	}{
		"payload":     {txn.BodyPayload, false, []string{`buffer {"n":1}`}, ""},
		"result":      {txn.BodyResult, false, []string{`buffer {"r":2}`}, ""},
		"out of room": {txn.BodyPayload, true, []string{`buffer {"n":1}`, "release", "wake"}, "committed"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.full = tc.full
				w.run = func(a *txn.Attempt) txn.Outcome {
					o := w.commit(a)
					o.Transaction.Result = []byte(`{"r":2}`)
					return o
				}
				for _, k := range w.kinds {
					k.Body = tc.body
				}

				got, err := w.submit("outbox", "tx-1")
				wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
				w.wantRecords(append([]string{"reached half-sent", "reached committed"}, tc.records...)...)
				if left := w.open[got.CreatedAt]; left != tc.left {
					t.Errorf("the attempt was left %q, want %q", left, tc.left)
				}
			})
		})
	}
}

func notStored(err error, after time.Duration) func(*world) {
	return func(w *world) {
		w.sendHalf = func(context.Context, txn.Message) (txn.Half, error) {
			time.Sleep(after)
			return txn.Half{}, err
		}
	}
}

// TestRefusedQueueIsRoutedAgain: a message is routed again once, if the topic
// now has another queue for its key.
func TestRefusedQueueIsRoutedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		queue := testQueue
		w.route = func(context.Context) (txn.Route, error) { return txn.Route{Queue: queue}, nil }
		w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
			if m.Queue == testQueue {
				queue.ID++
				return txn.Half{}, unsent(txn.ReasonNoQueue)
			}
			return txn.Half{UniqKey: m.UniqKey}, nil
		}

		got, err := w.submit("plain", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
		w.wantRecords("half key-1", "refresh", "half key-2", "reached half-sent", "reached committed", "commit key-2",
			"reached end-answered", "mark")
		if got.Route.Queue != queue {
			t.Errorf("the answer names queue %s, want %s", got.Route.Queue, queue)
		}
	})
}

// TestNoStageOutlastsItsTime: whichever server is silent, the request gets the
// documented answer before its deadline.
func TestNoStageOutlastsItsTime(t *testing.T) {
	busy := unsent(txn.ReasonBusy)
	late := func(w *world) func(*txn.Attempt) txn.Outcome {
		return func(a *txn.Attempt) txn.Outcome {
			o := w.commit(a)
			time.Sleep(w.timing.WriteTimeout + time.Second)
			o.Head = false
			return o
		}
	}
	slowHalf := func(err error, refused bool) func(context.Context, txn.Message) (txn.Half, error) {
		moved := false
		return func(ctx context.Context, _ txn.Message) (txn.Half, error) {
			if refused && !moved {
				moved = true
				return txn.Half{}, unsent(txn.ReasonNoQueue)
			}

			if ctx.Err() != nil {
				t.Error("a half message is sent for whose answer no time is left")
			}
			_ = hang(ctx)
			return txn.Half{}, err
		}
	}

	for name, tc := range map[string]struct {
		kind   string
		change func(*world)
		within func(txn.Stages) time.Duration
		code   txn.Code // "": committed and pending
	}{
		"replay": {"handler", func(w *world) {
			w.find = func(ctx context.Context, _ string) (*txn.Transaction, error) { return nil, hang(ctx) }
		}, func(b txn.Stages) time.Duration { return b.Replay }, txn.CodeDatabaseUnavailable},
		"route": {"plain", func(w *world) {
			w.route = func(ctx context.Context) (txn.Route, error) {
				return txn.Route{}, txn.BrokerUnavailable(hang(ctx), "no queue")
			}
		}, func(b txn.Stages) time.Duration { return b.Route }, txn.CodeBrokerUnavailable},
		"half without an answer": {"plain", func(w *world) {
			w.sendHalf = slowHalf(replyLost, false)
		}, func(b txn.Stages) time.Duration { return b.Half }, txn.CodeBrokerUnavailable},
		"half at a broker that is busy, and slow to say so": {"plain", func(w *world) {
			w.find = func(context.Context, string) (*txn.Transaction, error) {
				time.Sleep(w.stages("plain").Replay)
				return nil, txn.ErrNotFound
			}
			w.route = func(context.Context) (txn.Route, error) {
				time.Sleep(w.stages("plain").Route)
				return txn.Route{Queue: testQueue}, nil
			}
			w.sendHalf = slowHalf(busy, false)
		}, func(b txn.Stages) time.Duration { return b.Replay + b.Route + b.Half }, txn.CodeBrokerUnavailable},
		"half routed again": {"plain", func(w *world) {
			w.sendHalf = slowHalf(unsent(txn.ReasonUnreachable), true)
			n := 0
			w.route = func(context.Context) (txn.Route, error) {
				n++
				return txn.Route{Queue: txn.Queue{Broker: "broker-a", ID: n}}, nil
			}
		}, func(b txn.Stages) time.Duration { return b.Replay + b.Route + b.Half }, txn.CodeBrokerUnavailable},
		"end": {"ordered", func(w *world) {
			w.run = late(w)
			w.awaitHead = func(ctx context.Context) bool { _ = hang(ctx); return true }
			w.renew = func(ctx context.Context, l txn.Lease) (txn.Lease, bool, error) {
				time.Sleep(w.timing.LeaseUpdateTimeout - time.Millisecond)
				return l, true, nil
			}
			w.end = func(ctx context.Context, _ txn.Decision, _ time.Time) error {
				return errors.Join(hang(ctx), replyLost)
			}
		}, func(b txn.Stages) time.Duration { return 2500*time.Millisecond + b.End }, ""},
		"lease": {"ordered", func(w *world) {
			w.run = late(w)
			w.renew = func(ctx context.Context, l txn.Lease) (txn.Lease, bool, error) { return l, false, hang(ctx) }
		}, func(b txn.Stages) time.Duration { return 2500*time.Millisecond + b.End }, ""},
		"rollback": {"plain", func(w *world) {
			w.run = func(*txn.Attempt) txn.Outcome {
				return txn.Outcome{Kind: txn.OutcomeFailed, Err: txn.DatabaseUnavailable(nil, "no")}
			}
			w.end = func(ctx context.Context, _ txn.Decision, _ time.Time) error {
				return errors.Join(hang(ctx), replyLost)
			}
		}, func(b txn.Stages) time.Duration { return b.End }, txn.CodeDatabaseUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				began := time.Now()
				tc.change(w)

				got, err := w.submit(tc.kind, "tx-1")
				if tc.code != "" {
					wantCode(t, err, tc.code)
				} else {
					wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
				}

				took := time.Since(began)
				if limit := tc.within(w.stages(tc.kind)); took > limit {
					t.Errorf("it took %s, want %s at most", took, limit)
				}
			})
		})
	}
}

// TestLocalTransactionHasItsRuns: the deadline leaves time for all runs of the
// local transaction, and no run begins that could not end in time.
func TestLocalTransactionHasItsRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run = func(a *txn.Attempt) txn.Outcome {
			now := time.Now()
			if needs := time.Duration(w.timing.LocalRuns) * a.Kind.Timeout; a.RunBy.Sub(now) < needs {
				t.Errorf("%s are left for the runs, want %s", a.RunBy.Sub(now), needs)
			}
			if a.IsLast(now) || !a.IsLast(a.RunBy.Add(-a.Kind.Timeout)) {
				t.Error("a further run begins that could not end in time, or none does that could")
			}
			return w.commit(a)
		}

		_, _ = w.submit("plain", "tx-1")
	})
}

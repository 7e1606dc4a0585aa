package repair

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// groupWorld is a world with one consumer group. The queue of topic "t" ends at
// 3600 before a loss. Topic "other" never loses a message. Both topics belong to
// another service, and have another producer.
type groupWorld struct {
	*world
	t *testing.T

	known    txn.KnownBroker
	group    txn.GroupOffset
	noRewind []string
	refusals map[string]string // by the way of the move
	inDoubt  bool

	// onCheck gets the time since the restart, whenever the broker is asked for the group.
	onCheck    func(age time.Duration)
	resetWaits bool // the group has not pulled since a reset
	hasPulled  bool // through a proxy

	isAudited bool
	moves     []string
}

func withGroup(t *testing.T, test func(w *groupWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &groupWorld{world: newWorld(), t: t}
		w.known = txn.KnownBroker{
			Name: "a", Incarnation: "second", IncarnationChanged: true,
			NoticedAt: time.Now(), SeenAt: time.Now().Add(-time.Minute),
		}
		test(w)
	})
}

// show sets what the broker says about the group.
func (w *groupWorld) show(offset int64, consumers ...string) {
	w.group = txn.GroupOffset{Group: "g", Offset: &offset, Consumers: consumers}
}

// setShared says whether the messages so far are from another producer.
func (w *groupWorld) setShared(shared bool) {
	for i := range w.queue {
		w.queue[i].Own = !shared
	}
}

func (w *groupWorld) newReconciler() *Reconciler {
	ports := Ports{Store: w, Logs: w, Consumers: w, Evidence: w, Wake: func() {}}
	return NewReconciler(ports, Config{}, txn.DefaultTiming())
}

// lose repairs a loss, and lets new messages follow. It returns the length of the hold.
func (w *groupWorld) lose(messages int) time.Duration {
	w.t.Helper()
	w.truncate(messages)

	if _, err := w.newReconciler().Repair(w.t.Context(), w.known); err != nil {
		w.t.Fatal(err)
	}
	w.onCheck = nil
	w.queue = append(w.queue, slices.Repeat([]txn.Queued{{At: time.Now()}}, 100)...)

	return time.Since(w.known.NoticedAt)
}

// review lets time pass, in which the group keeps reporting its offset.
func (w *groupWorld) review(during time.Duration) {
	w.t.Helper()
	reported := w.group

	for range during / groupsInterval {
		time.Sleep(groupsInterval)
		w.group = reported

		if _, err := w.newReconciler().Review(w.t.Context(), &w.recorded, Session{w.known, 1}); err != nil {
			w.t.Fatal(err)
		}
	}
}

// assertMoves checks the moves since the last call.
func (w *groupWorld) assertMoves(want ...string) {
	w.t.Helper()
	if !slices.Equal(w.moves, want) {
		w.t.Errorf("got the moves %q, want %q", w.moves, want)
	}
	w.moves = nil
}

func (w *groupWorld) AllTopics(context.Context) (all, noRewind []string, err error) {
	return []string{"t", "other"}, w.noRewind, nil
}

func (*groupWorld) AllQueues(context.Context, string) ([]txn.Queue, error) {
	return []txn.Queue{{Broker: "a"}}, nil
}

func (w *groupWorld) PendingQueues(context.Context, string, time.Time) ([]txn.PendingQueue, error) {
	return []txn.PendingQueue{{Topic: "t", InDoubt: w.inDoubt}}, nil
}

func (w *groupWorld) GroupOffsets(_ context.Context, topic string, _ txn.Queue) ([]txn.GroupOffset, error) {
	if topic == "other" {
		return []txn.GroupOffset{{Group: "bystander", Offset: new(int64(len(w.queue)))}}, nil
	}

	if w.onCheck != nil {
		w.onCheck(time.Since(w.known.NoticedAt))
	}
	return []txn.GroupOffset{w.group}, nil
}

func (w *groupWorld) TopicGroups(ctx context.Context, topic, _ string) (txn.TopicGroups, error) {
	groups, err := w.GroupOffsets(ctx, topic, txn.Queue{})
	return txn.TopicGroups{Exist: true, MayBeAhead: *groups[0].Offset > int64(len(w.queue))}, err
}

func (w *groupWorld) HasHiddenConsumer(context.Context, *txn.Truncation, string) (bool, error) {
	return w.hasPulled, nil
}

func (w *groupWorld) AuditRewind(_ context.Context, _, _ string, rewind func() bool) error {
	w.isAudited = true
	rewind()
	w.isAudited = false

	return nil
}

func (w *groupWorld) Rewind(_ context.Context, _ *txn.Truncation, group string, offset int64) (string, error) {
	return w.move("reset", group, offset), nil
}

func (w *groupWorld) StoreOffset(_ context.Context, _ *txn.Truncation, group string, offset int64) (string, error) {
	if w.resetWaits {
		return "", txn.ErrResetWaits
	}
	if offset == *w.group.Offset {
		return w.refusals["lower"], nil
	}

	return w.move("lower", group, offset), nil
}

func (w *groupWorld) move(how, group string, offset int64) (refusal string) {
	if !w.isAudited {
		w.t.Errorf("got a move of %s without an audit record", group)
	}

	w.moves = append(w.moves, fmt.Sprintf("%s %s to %d", how, group, offset))
	if w.refusals[how] == "" {
		w.group.Offset = &offset
	}

	return w.refusals[how]
}

func (*groupWorld) RewindCommand(_ context.Context, _ *txn.Truncation, _ string, offset int64) string {
	return fmt.Sprint(offset)
}

const (
	lowered = "lower g to 3590"
	reset   = "reset g to 3590"
)

func TestWhichGroupsMove(t *testing.T) {
	for name, tc := range map[string]struct {
		lost      int
		offset    int64
		consumers []string
		want      []string
	}{
		"no loss, stopped":       {offset: 3600},
		"no loss, running":       {offset: 3600, consumers: []string{"a"}},
		"ahead, stopped":         {lost: 10, offset: 3600, want: []string{lowered}},
		"ahead, running":         {lost: 10, offset: 3600, consumers: []string{"a"}, want: []string{reset}},
		"at the truncation":      {lost: 10, offset: 3590, consumers: []string{"a"}},
		"behind, stopped":        {lost: 10, offset: 3580},
		"behind, running":        {lost: 10, offset: 3580, consumers: []string{"a"}},
		"far behind":             {lost: 10, offset: 20, consumers: []string{"a"}},
		"only its offset proves": {offset: 3607, want: []string{"lower g to 3600"}},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.show(tc.offset, tc.consumers...)

				w.lose(tc.lost)
				w.review(11 * time.Minute)

				w.assertMoves(tc.want...)
				if got := w.recorded; len(got.Truncations)+len(got.Groups) > 0 {
					t.Errorf("got %+v, want a loss without open work", got)
				}
			})
		})
	}
}

// TestLateConsumerMovesItsGroup: an offset beyond the truncation proves nothing,
// because a second consumer can have brought it.
func TestLateConsumerMovesItsGroup(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3590, "first")
		w.lose(10)
		w.show(3595, "first")
		w.review(14 * time.Second)
		w.assertMoves()

		w.show(3650, "first", "second")
		w.review(20 * time.Second)
		w.assertMoves(reset, reset)

		w.show(3650, "first", "second", "third")
		w.review(time.Minute)
		w.assertMoves(reset, reset)

		w.show(3650, "of the next deployment")
		w.review(time.Minute)
		w.assertMoves()
	})
}

// TestDeploymentEndsItsMoves: new consumers do not prolong the time in which they move
// their group.
func TestDeploymentEndsItsMoves(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3590, "old")
		w.lose(10)
		w.show(3650, "old")
		w.review(10 * time.Second)

		for _, want := range [][]string{{reset}, {reset}, nil, nil} {
			w.show(3650, fmt.Sprint("started at ", time.Now()))
			w.review(20 * time.Second)
			w.assertMoves(want...)
		}
	})
}

// TestRefilledQueueNeedsNoMove: an old position is right again in such a queue.
func TestRefilledQueueNeedsNoMove(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.setShared(false)
		w.show(3590, "first")
		w.lose(10)
		w.show(3650, "first")
		w.review(groupsInterval)

		w.show(3650, "first", "second")
		w.review(time.Minute)
		w.assertMoves()
	})
}

// TestReturningConsumersRepeatNoBacklog: each move of consumers that return within the
// timeout comes before the first new message.
func TestReturningConsumersRepeatNoBacklog(t *testing.T) {
	type step struct {
		age       time.Duration
		offset    int64
		consumers []string
	}

	for name, tc := range map[string]struct {
		steps []step
		moves []string
		hold  time.Duration
	}{
		"one after the other": {
			steps: []step{{0, 3600, nil}, {16, 3600, []string{"a"}}, {30, 3600, []string{"a", "b"}}},
			moves: []string{lowered, reset, reset},
			hold:  42 * time.Second,
		},
		"with an old position again": {
			steps: []step{{0, 3600, []string{"a"}}, {35, 3600, []string{"a"}}},
			moves: []string{reset, reset},
			hold:  47 * time.Second,
		},
		"beyond the saved offset": {
			steps: []step{{0, 3500, nil}, {20, 3600, []string{"a"}}},
			moves: []string{reset},
			hold:  40 * time.Second,
		},
		"corrected before its first report": {
			steps: []step{{0, 3585, nil}, {20, 3590, []string{"a"}}},
			moves: []string{"reset g to 3585"},
			hold:  40 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.onCheck = func(age time.Duration) {
					if len(tc.steps) > 0 && age >= tc.steps[0].age*time.Second {
						w.show(tc.steps[0].offset, tc.steps[0].consumers...)
						tc.steps = tc.steps[1:]
					}
				}

				if got := w.lose(10).Truncate(time.Second); got != tc.hold {
					t.Errorf("got a hold of %s, want %s", got, tc.hold)
				}
				w.assertMoves(tc.moves...)

				w.show(3690, w.group.Consumers...)
				w.review(time.Minute)
				w.assertMoves()
			})
		})
	}
}

// TestConsumerAtTheHoldsLimitIsMoved: the hold ends before the consumer has shown its
// position.
func TestConsumerAtTheHoldsLimitIsMoved(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.onCheck = func(age time.Duration) { // each consumer prolongs the hold
			w.show(3590, fmt.Sprint("started at ", age.Truncate(8*time.Second)))
		}
		w.lose(10)

		w.show(3690, w.group.Consumers...)
		w.review(time.Minute)
		w.assertMoves(reset)
	})
}

// TestLateRepairRepeatsNoBacklog: the service first sees the group near the hold's
// limit or after it, as it does after a slow comparison.
func TestLateRepairRepeatsNoBacklog(t *testing.T) {
	for _, delay := range []time.Duration{55 * time.Second, 100 * time.Second} {
		withGroup(t, func(w *groupWorld) {
			w.show(3600, "a", "b")
			time.Sleep(delay)

			if got, want := w.lose(10).Truncate(time.Second), delay+quietTime; got != want {
				t.Errorf("got a hold of %s, want %s", got, want)
			}
			w.assertMoves(reset)

			w.show(3690, "a", "b")
			w.review(time.Minute)
			w.assertMoves()
		})
	}
}

// TestLateRepairEndsItsHold: the group never becomes quiet.
func TestLateRepairEndsItsHold(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{
		70 * time.Second:  90 * time.Second,
		110 * time.Second: 2 * time.Minute,
		3 * time.Minute:   3 * time.Minute,
	} {
		withGroup(t, func(w *groupWorld) {
			w.onCheck = func(age time.Duration) { w.show(3590, fmt.Sprint("started at ", age)) }
			time.Sleep(delay)

			if got := w.lose(10).Truncate(5 * time.Second); got != want {
				t.Errorf("after a delay of %s: got a hold of %s, want %s", delay, got, want)
			}
		})
	}
}

// TestFailedHoldMovesGroupAgain: another replica gives up while this one waits for the
// group. The consumer has missed its reset, and new messages cover its old position.
func TestFailedHoldMovesGroupAgain(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.onCheck = func(time.Duration) { w.holdEnded = len(w.moves) > 0 }
		w.show(3600, "a")
		w.lose(10)
		w.assertMoves(reset)

		w.show(3690, "a")
		w.review(time.Minute)
		w.assertMoves(reset)
	})
}

// TestStableGroupSurvivesRestart: its consumers are the same after the next restart.
func TestStableGroupSurvivesRestart(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3590, "a")
		w.lose(10)

		w.known.Incarnation = "third"
		w.show(3590)
		w.review(4 * time.Second)
		w.show(3690, "a")
		w.review(10 * time.Second)
		w.assertMoves()

		w.show(3690, "a", "late")
		w.review(10 * time.Second)
		w.assertMoves(reset, reset)
	})
}

func TestGroupBehindProxyMovesInEachRun(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3590)
		w.lose(10)

		w.show(3600)
		w.review(6 * time.Second)
		w.assertMoves(lowered, lowered, reset)

		w.known.Incarnation = "third"
		w.review(20 * time.Second)
		w.assertMoves(lowered, lowered, reset)
	})
}

// TestGroupBehindProxyIsStableAfterHold: a restart right after the hold repeats no
// backlog, unless it erases a reset that no consumer has got.
func TestGroupBehindProxyIsStableAfterHold(t *testing.T) {
	for name, tc := range map[string]struct {
		afterReset int64
		want       []string
	}{
		"the consumer has read on": {afterReset: 3595},
		"the reset still waits":    {afterReset: 3590, want: []string{lowered, lowered, reset}},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.onCheck = func(age time.Duration) {
					switch {
					case slices.Contains(w.moves, reset):
						w.show(tc.afterReset)
						w.resetWaits = tc.afterReset == 3590
					case age > 35*time.Second:
						w.show(3595)
					}
				}
				w.show(3590)

				// The other producer has written to the new incarnation already.
				w.truncate(10)
				w.queue = append(w.queue, slices.Repeat([]txn.Queued{{At: time.Now()}}, 20)...)

				if got, want := w.lose(0).Round(5*time.Second), 50*time.Second; got != want {
					t.Errorf("got a hold of %s, want %s", got, want)
				}
				w.assertMoves(lowered, lowered, reset)

				w.known.Incarnation = "third"
				w.resetWaits = false
				w.show(3690)
				w.review(20 * time.Second)
				w.assertMoves(tc.want...)
			})
		})
	}
}

func TestOperatorHasTheLastWord(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3600)
		w.lose(10)
		w.assertMoves(lowered)

		w.resetWaits = true
		w.show(3650)
		w.review(10 * time.Second)

		w.resetWaits = false
		w.show(3660, "started later")
		w.review(time.Minute)
		w.assertMoves()
	})
}

// TestSlowGroupReadsItsPulledMessages: the broker has moved the consumer to the end.
func TestSlowGroupReadsItsPulledMessages(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3000, "slow")
		w.lose(10)

		w.show(3690, "slow")
		w.review(time.Minute)
		w.assertMoves("reset g to 3000")
	})
}

// TestStoppedGroupIsResetWithoutTheRightToStore: that is how access control 1.0
// treats a user without rights on the group.
func TestStoppedGroupIsResetWithoutTheRightToStore(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.refusals = map[string]string{"lower": "no right"}
		w.show(3600)

		w.lose(10)
		w.review(time.Minute)

		w.assertMoves(lowered, reset)
		if got := w.recorded; len(got.Groups) > 0 || len(got.Rewound) != 1 {
			t.Errorf("got %+v, want one moved group, and none for an operator", got)
		}
	})
}

func TestImmovableGroupIsNamed(t *testing.T) {
	for reason, tc := range map[string]struct {
		change func(w *groupWorld)
		tries  []string
	}{
		"the topic has rewind_consumers: false": {change: func(w *groupWorld) { w.noRewind = []string{"t"} }},
		"no right": {
			change: func(w *groupWorld) { w.refusals = map[string]string{"lower": "no right", "reset": "too old"} },
			tries:  []string{lowered, reset},
		},
	} {
		withGroup(t, func(w *groupWorld) {
			tc.change(w)
			w.show(3600)

			w.lose(10)
			w.review(time.Minute)

			w.assertMoves(tc.tries...)
			want := []txn.GroupAhead{{
				Group: "g", Topic: "t", Queue: txn.Queue{Broker: "a"}, Offset: 3600, TruncationOffset: 3590,
				Reason: reason, Command: "3590",
			}}
			if got := w.recorded.Groups; !slices.Equal(got, want) {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

func TestHoldWaitsForConsumers(t *testing.T) {
	for name, tc := range map[string]struct {
		shared, inDoubt bool
		consumers       []string
		want            time.Duration
	}{
		"refilled":            {consumers: []string{"a"}, want: 10 * time.Second},
		"refilled and absent": {want: 40 * time.Second},
		"in doubt":            {inDoubt: true, consumers: []string{"a"}, want: 40 * time.Second},
		"another producer":    {shared: true, consumers: []string{"a"}, want: 40 * time.Second},
	} {
		withGroup(t, func(w *groupWorld) {
			w.setShared(tc.shared)
			w.inDoubt = tc.inDoubt
			w.show(3600, tc.consumers...)

			if got := w.lose(10).Round(5 * time.Second); got != tc.want {
				t.Errorf("%s: got a hold of %s, want %s", name, got, tc.want)
			}
		})
	}
}

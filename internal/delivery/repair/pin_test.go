package repair

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// The offsets of the queue in these tests.
const (
	pinTruncation = 3590
	pinEnd        = 3690
)

// goClient is a late consumer of rocketmq-client-go that has skipped to the end of
// its queue. It advances in steps of a second.
type goClient struct {
	*groupWorld

	// oldPulls are the seconds at which pulls with an old position return next.
	oldPulls []int
	// pausedUntil is the second from which a rebalance starts a new pull.
	pausedUntil int

	hasReset bool // a reset waits in the broker
	reads    int  // how often it has read the queue from the truncation
}

const (
	rebalanceSeconds = 20
	pauseSeconds     = 10
	heldPullSeconds  = 25
)

func (c *goClient) Rewind(_ context.Context, _ *txn.Truncation, _ string, offset int64) (string, error) {
	c.hasReset = true
	c.group.Offset = &offset

	return "", nil
}

func (c *goClient) step(second int) {
	if second%rebalanceSeconds == 0 && second >= c.pausedUntil && c.pausedUntil > 0 {
		c.pausedUntil = 0
		if !c.hasReset && *c.group.Offset == pinTruncation {
			c.reads++
		}
		c.pull(second)
	}

	for i := slices.Index(c.oldPulls, second); i >= 0; i = slices.Index(c.oldPulls, second) {
		c.oldPulls = slices.Delete(c.oldPulls, i, i+1)
		c.pull(second)
	}
}

// pull ends with a reset, or else reads to the end and waits there.
func (c *goClient) pull(second int) {
	if c.hasReset {
		c.hasReset = false
		c.pausedUntil = second + pauseSeconds
		return
	}

	c.group.Offset = new(int64(pinEnd))
	c.oldPulls = append(c.oldPulls, second+heldPullSeconds)
}

func (w *groupWorld) showGoClient(offset int64) {
	w.show(offset, "in Go")
	w.group.DropsResets = true
}

// TestPinOutlastsOldPulls: the group reads the queue once, whenever its old pulls return.
func TestPinOutlastsOldPulls(t *testing.T) {
	for _, oldPulls := range [][]int{{3}, {25}, {2, 22}, {5, 5}, {7, 14, 21}, {4, 9, 15, 21, 25}} {
		t.Run(fmt.Sprint(oldPulls), func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.show(3600)
				w.lose(10)

				c := &goClient{groupWorld: w, oldPulls: slices.Clone(oldPulls)}
				c.showGoClient(pinEnd)
				ports := Ports{Store: w, Logs: w, Consumers: c, Evidence: w, Wake: func() {}}
				r := NewReconciler(ports, Config{}, txn.DefaultTiming())

				for second := range 200 {
					c.step(second)
					if _, err := r.Review(w.t.Context(), &w.recorded, Session{w.known, 1}); err != nil {
						w.t.Fatal(err)
					}
					time.Sleep(time.Second)
				}

				if c.reads != 1 {
					w.t.Errorf("the group has read the queue %d times, want once", c.reads)
				}
				if got := w.recorded; len(got.Truncations)+len(got.Groups) > 0 {
					w.t.Errorf("got %+v, want a loss without open work", got)
				}
			})
		})
	}
}

// TestGroupThatEscapesItsPinIsNamed: nothing shows that such a group has read from
// the truncation.
func TestGroupThatEscapesItsPinIsNamed(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3600)
		w.lose(10)
		w.assertMoves(lowered)

		w.showGoClient(pinEnd)
		w.review(time.Minute)

		w.assertMoves(slices.Repeat([]string{reset}, 6)...)
		want := []txn.GroupAhead{{
			Group: "g", Topic: "t", Queue: txn.Queue{Broker: "a"}, Offset: pinEnd, TruncationOffset: pinTruncation,
			Reason: "the group's consumers do not stay at the offset of a reset", Command: "3590",
		}}
		if got := w.recorded.Groups; !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

// TestPinKeepsAnEarlierOffset: an operator has moved the group far back.
func TestPinKeepsAnEarlierOffset(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		w.show(3600)
		w.lose(10)
		w.showGoClient(pinEnd)
		w.review(groupsInterval)
		w.assertMoves(lowered, reset)

		w.showGoClient(20)
		w.review(time.Minute)
		w.assertMoves()
	})
}

// afterEarlierLoss is a world whose group has not passed an earlier truncation.
type afterEarlierLoss struct{ *groupWorld }

func (w afterEarlierLoss) LossesOf(context.Context, string, time.Time) ([]txn.Loss, error) {
	watched := []txn.WatchedGroup{{Group: "g", State: txn.GroupMoved, TruncationOffset: 3500, Target: 3500}}
	truncation := txn.Truncation{
		Topic: "t", Queue: txn.Queue{Broker: "a"}, Offset: 3500, State: txn.TruncationReleased, Watched: watched,
	}

	return []txn.Loss{w.recorded, {Truncations: []txn.Truncation{truncation}}}, nil
}

// TestPinDuringLaterHold: a group that drops its reset to an earlier truncation is
// not beyond the end of the queue, so the hold does not protect it.
func TestPinDuringLaterHold(t *testing.T) {
	withGroup(t, func(w *groupWorld) {
		drops := 3
		w.onCheck = func(time.Duration) {
			if *w.group.Offset == 3500 && drops > 0 {
				drops--
				w.showGoClient(3550)
			}
		}
		w.showGoClient(3550)
		w.truncate(10)

		ports := Ports{Store: afterEarlierLoss{w}, Logs: w, Consumers: renewable{w}, Evidence: w, Wake: func() {}}
		if _, err := NewReconciler(ports, Config{}, txn.DefaultTiming()).Repair(w.t.Context(), w.known); err != nil {
			w.t.Fatal(err)
		}

		w.assertMoves(slices.Repeat([]string{"reset g to 3500"}, 4)...)
	})
}

// renewable takes a reset to the group's own offset without an audit record.
type renewable struct{ *groupWorld }

func (w renewable) Rewind(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	if offset == *w.group.Offset {
		return "", nil
	}
	return w.groupWorld.Rewind(ctx, t, group, offset)
}

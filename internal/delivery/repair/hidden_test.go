package repair

import (
	"testing"
	"time"
)

// TestHiddenGroupMovesDuringHold: the group never overwrites a lowered offset, so
// only its pulls show that it runs. It does not repeat the backlog that
// follows the hold.
func TestHiddenGroupMovesDuringHold(t *testing.T) {
	for name, tc := range map[string]struct {
		offset, later int64
		want          []string
	}{
		"corrected by the broker": {offset: 3590, later: 3690, want: []string{reset}},
		"with an old offset":      {offset: 3585, later: 3690, want: []string{"reset g to 3585"}},
		"beyond the end":          {offset: 3600, later: 3690, want: []string{lowered, reset}},
		"far behind":              {offset: 100, later: 200},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.hasPulled = true
				w.show(tc.offset)

				if got, want := w.lose(10).Truncate(time.Second), 40*time.Second; got != want {
					t.Errorf("got a hold of %s, want %s", got, want)
				}
				w.assertMoves(tc.want...)

				w.show(tc.later)
				w.review(time.Minute)
				w.assertMoves()
			})
		})
	}
}

// TestHiddenGroupIsStableWithoutNewMessages: a restart right after the hold moves the
// group again, unless the broker has confirmed that the consumer got its reset.
func TestHiddenGroupIsStableWithoutNewMessages(t *testing.T) {
	again := []string{lowered, lowered, reset}
	for name, tc := range map[string]struct {
		takenAt, hold time.Duration
		refusal       string
		want          []string
	}{
		"taken early": {takenAt: 20 * time.Second, hold: 40 * time.Second},
		"taken late":  {takenAt: 38 * time.Second, hold: 50 * time.Second},
		"not taken":   {takenAt: time.Hour, hold: 40 * time.Second, want: again},
		"not told":    {refusal: "no right", hold: 40 * time.Second, want: again},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(w *groupWorld) {
				w.hasPulled = true
				w.refusals = map[string]string{"lower": tc.refusal}
				w.onCheck = func(age time.Duration) { w.resetWaits = age < tc.takenAt }
				w.show(3590)

				if got := w.lose(10).Truncate(time.Second); got != tc.hold {
					t.Errorf("got a hold of %s, want %s", got, tc.hold)
				}
				w.assertMoves(reset)

				w.known.Incarnation = "third"
				w.resetWaits = false
				w.refusals = nil
				w.show(3690)
				w.review(20 * time.Second)
				w.assertMoves(tc.want...)
			})
		})
	}
}

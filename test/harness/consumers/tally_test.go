package consumers

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A repeat hides no loss, and neither does a derived message with the same ID.
func TestTallyAndAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deliveries := []Message{{ID: "a"}, {ID: "b"}, {ID: "a"}, {ID: "b", Origin: "derived"}, {ID: "e", Origin: "derived"}}
		if got := Count(deliveries).Repeats(); got != 1 {
			t.Errorf("got %d repeats, want 1", got)
		}

		// Message d comes after the first minute, but within a minute of c.
		p := &Process{messages: map[string][]Message{"group": deliveries}}
		time.AfterFunc(40*time.Second, func() { p.record("group", Message{ID: "c"}) })
		time.AfterFunc(80*time.Second, func() { p.record("group", Message{ID: "d"}) })

		got := p.Await(t.Context(), "group", []string{"a", "b", "c", "d", "e"}, time.Minute)
		if want := []string{"e"}; !slices.Equal(got, want) {
			t.Errorf("got the missing IDs %q, want %q", got, want)
		}
	})
}

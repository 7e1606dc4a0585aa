package health

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

var (
	errAway    = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable, Detail: "unreachable"}
	errBusy    = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonBusy, Detail: "busy"}
	errNoQueue = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonNoQueue, Detail: "no queue"}
)

func TestPauseGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBoard(timing)
		g := txn.Group{Broker: "a", Topic: "t"}

		for _, want := range []time.Duration{500 * ms, time.Second, 2 * time.Second, 2 * time.Second} {
			got := b.PauseTopic(g, errAway)
			again := b.PauseTopic(g, errAway)
			if got != want || again != want {
				t.Errorf("got a pause of %s, and %s after a second queue has failed, want %s", got, again, want)
			}

			time.Sleep(want)
			if !b.Topic(g).Paused {
				t.Errorf("paused for less than %s", want)
			}

			time.Sleep(time.Nanosecond)
			if b.Topic(g).Paused {
				t.Errorf("paused for more than %s", want)
			}
		}

		b.ResumeTopic(g)
		for range 3 {
			if got := b.PauseTopic(g, errBusy); got != timing.BusyPause {
				t.Errorf("got a pause of %s after busy, want %s each time", got, timing.BusyPause)
			}
			time.Sleep(timing.BusyPause + 1)
		}
	})
}

func TestRefusalsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBoard(timing)
		b.PauseTopic(txn.Group{Broker: "a", Topic: "busy"}, errBusy)
		b.PauseTopic(txn.Group{Broker: "a", Topic: "away"}, errAway)
		pause := b.PauseTopic(txn.Group{Broker: "a", Topic: "t"}, errNoQueue)

		time.Sleep(pause + time.Second)
		want := map[string]string{"t": "messages wait, because broker a refuses them: no queue"}
		if got := b.RefusedTopics(); !maps.Equal(got, want) {
			t.Errorf("between two tries: got %q, want %q", got, want)
		}

		time.Sleep(observationTTL)
		if got := b.RefusedTopics(); len(got) > 0 {
			t.Errorf("without further tries: got %q, want no refusal", got)
		}
	})
}

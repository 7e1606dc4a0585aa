package published_test

import (
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestUnroutedMessagesArePassed: messages without a queue fill several batches. They
// hold up only their own key, also when its later messages could have a queue.
// When the cause ends, they are taken in their order.
func TestUnroutedMessagesArePassed(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`SELECT txsvc.publish('lines', 'stuck', n::text) FROM generate_series(1, 7) AS n`)
	publish(e, `'lines', 'free', 'other'`)

	var sent []string
	sendUntil := func(last string, stuck bool) {
		await.True(t, pgtest.Patience, "the message "+last, func() bool {
			poll, err := e.Store.WaitingTopics(t.Context(), []string{"lines"})
			if err != nil || len(poll.Topics) == 0 {
				return false
			}

			taken, err := takeFrom(e, e.Store, "lines", 2, func(all []txn.Publication) {
				toFirstQueue(all)
				if stuck && string(all[0].Message.Body) == "1" {
					all[0].Waits = true
					all[1].Waits = true
				}
			})
			if err != nil {
				t.Fatal(err)
			}

			if len(taken) > 0 {
				finish(e, e.Store, "lines", taken)
			}
			sent = append(sent, bodies(taken)...)
			return slices.Contains(sent, last)
		})
	}

	sendUntil("other", true)
	publish(e, `'lines', 'stuck', '8'`)
	sendUntil("8", false)
	if want := []string{"other", "1", "2", "3", "4", "5", "6", "7", "8"}; !slices.Equal(sent, want) {
		t.Errorf("got %q, want %q", sent, want)
	}
}

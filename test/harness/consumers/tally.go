package consumers

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// IDOf returns the [Message.ID] under which a group reports a stored message.
func IDOf(m *remoting.Message) string { return cmp.Or(m.Properties.Get("TX_ID"), m.UniqKey()) }

// Tally has the number of deliveries of each message, by its ID.
type Tally map[string]int

// Count counts deliveries. It leaves out messages with an origin, because they
// only share their IDs with others.
func Count(deliveries []Message) Tally {
	t := make(Tally)
	for _, m := range deliveries {
		if m.Origin == "" {
			t[m.ID]++
		}
	}
	return t
}

// Repeats returns the number of deliveries beyond the first of each message.
func (t Tally) Repeats() (n int) {
	for _, deliveries := range t {
		n += deliveries - 1
	}
	return n
}

// Await waits until the group has got the messages with these IDs. It gives up
// when ctx ends, or when none of the missing ones has come for the time of
// patience. It returns the IDs that are still missing.
func (p *Process) Await(ctx context.Context, group string, ids []string, patience time.Duration) []string {
	missing := make(map[string]bool)
	for _, id := range ids {
		missing[id] = true
	}

	read := 0
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		deliveries := p.MessagesFrom(group, read)
		read += len(deliveries)

		for id := range Count(deliveries) {
			if missing[id] {
				delete(missing, id)
				deadline = time.Now().Add(patience)
			}
		}

		if len(missing) == 0 || !pause.For(ctx, 500*time.Millisecond) {
			break
		}
	}

	return slices.Sorted(maps.Keys(missing))
}

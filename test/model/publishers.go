package model

import (
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/database"
	"github.com/txsvc/txsvc/test/model/world"
)

// publishedTopics returns the topic for txsvc.publish, ordered or not. The
// kinds use the same topic and shard keys, so they share one order for each key.
func publishedTopics(roll *world.Roll) []publisher.Topic {
	return []publisher.Topic{{
		Destination: txn.Destination{Topic: topic, Selector: byKey{}},
		Declared:    txn.DeclaredTopic{Name: topic, Ordered: roll.Chance(.6), Selector: byKey{}.Name()},
	}}
}

// schedulePublishers schedules up to four transactions of other programs, which
// publish up to three messages each.
func (m *model) schedulePublishers(roll *world.Roll) {
	keys := 1 + roll.Below(2)
	messages := 0
	for range 1 + roll.Below(4) {
		p := database.Publisher{Topic: topic, RollsBack: roll.Chance(.2), Async: roll.Chance(.2)}
		for range 1 + roll.Below(3) {
			p.Calls = append(p.Calls, database.Call{
				ID:       "m" + strconv.Itoa(messages),
				ShardKey: "k" + strconv.Itoa(roll.Below(keys)),
				WorkAfter: roll.Within([]time.Duration{
					time.Millisecond, 30 * time.Millisecond, time.Second,
				}[roll.Below(3)]),
			})
			messages++
		}

		m.requests.Add(1)
		m.w.After(roll.Within([]time.Duration{500 * time.Millisecond, 3 * time.Second}[roll.Below(2)]), func() {
			defer m.requests.Done()
			err := m.database.Publish(p)
			m.w.Trace("client", "publishes %v: %v", p.Calls, err)
		})
	}
}

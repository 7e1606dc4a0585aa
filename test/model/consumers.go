package model

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/world"
)

// addConsumers turns the repair on, and starts the consumer groups. Some
// schedules have another producer, and some forbid rewinds.
func (m *model) addConsumers(roll *world.Roll) {
	m.repair = &repair.Config{Topics: []string{topic}}
	if roll.Chance(.3) {
		m.repair.NoRewind = m.repair.Topics
	}

	m.cluster.StartGroups()

	if roll.Chance(.5) {
		queues, _ := m.cluster.Queues()
		for range 1 + roll.Below(8) {
			q := queues[roll.Below(len(queues))]
			at := roll.Within([]time.Duration{500 * time.Millisecond, 6 * time.Second}[roll.Below(2)])
			m.w.After(at, func() { m.cluster.SendForeign(q) })
		}
	}
}

// groupsTime is how long the service needs to notice a consumer behind a proxy, and to
// move it. It includes the lease of a replica that has died.
const groupsTime = 30 * time.Second

// finishGroups lets the groups read to the end, and checks what they got.
func (m *model) finishGroups() {
	if m.database.WatchesGroups() {
		m.w.Calm()
		time.Sleep(groupsTime)
	}

	m.cluster.FinishGroups()
	m.judge.checkGroups(m.database.NamedGroups())
}

// Consumed implements broker.Observer.
func (j *judge) Consumed(group string, c broker.Copy) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.w.Trace(group, "consumes %s", c.TxID)
	if o := j.committed[c.TxID]; o != nil {
		o.groups = append(o.groups, group)
	}
}

// checkGroups checks that the repair has brought each message back, and that each
// group got it. The only excuse is that the service has named the group.
func (j *judge) checkGroups(named []txn.GroupAhead) {
	j.mu.Lock()
	defer j.mu.Unlock()

	for _, id := range sortedKeys(j.committed) {
		o := j.committed[id]
		o.traceless = false

		for _, group := range broker.Groups {
			isNamed := slices.ContainsFunc(named, func(g txn.GroupAhead) bool {
				return g.Group == group && g.Queue == o.queue
			})
			if o.visible > 0 && !slices.Contains(o.groups, group) && !isNamed {
				j.violate("consumed", "%s is in its queue, and group %s never got it", id, group)
			}
		}
	}
}

package model

import (
	"strconv"
	"time"

	"github.com/txsvc/txsvc/test/model/database"
	"github.com/txsvc/txsvc/test/model/world"
)

// schedulePowerCut schedules a power cut of a broker, and further requests just after
// it. Most cuts come early and are short, so that requests from before the cut
// are still running when the broker gives their offsets to the further ones.
func (m *model) schedulePowerCut(roll *world.Roll, brokers []string) {
	target := brokers[roll.Below(len(brokers))]
	limits := []time.Duration{600 * time.Millisecond, 600 * time.Millisecond, 3 * time.Second, 12 * time.Second}
	at := roll.Within(limits[roll.Below(4)])
	downtime := roll.Within([]time.Duration{
		50 * time.Millisecond, 500 * time.Millisecond, 4 * time.Second,
	}[roll.Below(3)])
	downtime += m.minDowntime()

	m.w.After(at, func() { m.powerCut(target, downtime) })
	if m.repair != nil && roll.Chance(.5) {
		m.scheduleSecondCrash(target, at+downtime+roll.Between(6*time.Second, 25*time.Second))
	}

	for i := range roll.Below(3) {
		r := request{
			id:      "u" + strconv.Itoa(i),
			kind:    m.kinds[roll.Below(len(m.kinds))].Name,
			key:     "k" + strconv.Itoa(roll.Below(2)),
			payload: strconv.Itoa(i),
		}
		if roll.Chance(.5) {
			r.payload = database.Refused
		}
		m.send(r, at+downtime+roll.Within(20*time.Millisecond))
	}
}

// scheduleSecondCrash schedules a crash that can come between a rewind and the
// next pull of a group. The schedule does not end before it.
func (m *model) scheduleSecondCrash(target string, at time.Duration) {
	m.requests.Go(func() {
		time.Sleep(at)
		m.powerCut(target, 0)
	})
}

// powerCut lets a broker lose up to ten seconds of its log, and starts it again
// after the given time.
func (m *model) powerCut(target string, after time.Duration) {
	roll := m.w.Roll(target, "power cut", "")
	lost := roll.Within([]time.Duration{500 * time.Millisecond, 10 * time.Second}[roll.Below(2)])
	m.w.Trace(target, "has a power cut, and loses up to %v of its log", lost)
	if !m.cluster.PowerCut(target, lost) {
		return
	}

	time.Sleep(max(after, m.minDowntime()))
	m.cluster.Restart(target)
}

// minDowntime is an assumption of the repair: a message that was cleared for one
// incarnation of a broker is too old to be written to the next one.
func (m *model) minDowntime() time.Duration {
	if m.repair == nil {
		return 0
	}
	return m.timing.WriteTimeout
}

package delivery

import (
	"maps"
	"slices"
)

// Degraded is a reason why deliveries are slower or less certain, although requests can be served.
type Degraded struct {
	Name   string // the affected part, e.g. "delivery:broker-a"
	Detail string // safe to show to anybody: no secret, no payload
}

// Degraded returns the reasons why deliveries are degraded now, sorted by name.
func (s *Service) Degraded() []Degraded {
	var list []Degraded
	brokers := s.evidence.Degraded()
	for _, broker := range slices.Sorted(maps.Keys(brokers)) {
		list = append(list, Degraded{Name: "delivery:" + broker, Detail: brokers[broker]})
	}
	if s.stranded != nil {
		list = append(list, s.stranded.degraded()...)
	}
	stalled := s.publishing.Stalled()
	for _, topic := range slices.Sorted(maps.Keys(stalled)) {
		list = append(list, Degraded{Name: "published:" + topic, Detail: "published messages wait for a queue, and are sent when they have one: " + stalled[topic]})
	}
	if s.checkbacks.foreign.isRecent() {
		list = append(list, Degraded{Name: "producer_group", Detail: "brokers ask about half messages of another service or database, which uses the " +
			"same producer group: some of ours are asked of it, and decided late; give each its own TXSVC_ROCKETMQ_GROUP"})
	}
	return list
}

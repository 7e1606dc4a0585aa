package delivery

import (
	"cmp"
	"slices"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// Explain returns why the messages at w wait now; see txn.Deliveries.
func (s *Service) Explain(w txn.Waiting, stored string) string {
	if w.Broker == "" {
		return s.publisher.WhyUnrouted(w.Topic, stored)
	}

	// Only the broker's state says whether this reason is still true.
	if stored != "" && (stored == txn.SilentBrokerReason(w.Broker) || stored == silentProxy) {
		stored = ""
	}

	if !s.isSilent(w.Broker) {
		return cmp.Or(s.whyBlocked(w), stored)
	}
	if s.availability.IsRetired(w.Broker) {
		return cmp.Or(stored, "broker "+w.Broker+" is retired, so the message gets another queue")
	}

	return silentReason(w.Broker, s.proxied)
}

// isSilent reports whether the broker does not answer. A broker that no name
// server lists is never asked, and counts as silent.
func (s *Service) isSilent(broker string) bool {
	state := s.health.State(broker)
	return state == health.Silent || state == health.Unknown && !slices.Contains(s.broker.Brokers(), broker)
}

// whyBlocked returns why nothing is sent to a broker that answers, or "".
func (s *Service) whyBlocked(w txn.Waiting) string {
	switch isFailing := s.health.State(w.Broker) == health.Failing; {
	case isFailing && s.proxied:
		return "the proxy cannot connect to broker " + w.Broker
	case isFailing:
		return "broker " + w.Broker + " cannot store messages as safely as it is configured to"
	case s.courier.Holds().HoldsTopic(txn.Group{Broker: w.Broker, Topic: w.Topic}):
		return cmp.Or(s.watch.Degraded()[w.Broker],
			"messages wait until the routine check of broker "+w.Broker+" ends, usually after a few seconds")
	}

	if topic := s.health.Topic(txn.Group{Broker: w.Broker, Topic: w.Topic}); topic.Paused {
		return "the topic pauses after a failed send: " + topic.Why
	}

	return ""
}

// silentProxy replaces txn.Silent behind a proxy, where probes test only the
// proxy. Retiring a broker would not help.
const silentProxy = "the proxy does not answer"

// silentReason returns the pending reason of messages whose broker answers no probes.
func silentReason(broker string, proxied bool) string {
	if proxied {
		return silentProxy
	}

	return txn.SilentBrokerReason(broker)
}

package courier

import (
	"slices"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// Availability says where rows can be delivered now. It has no state of its own,
// and combines a broker's health with the holds of repairs and the retirements by
// operators. It is safe for concurrent use.
type Availability struct {
	broker Broker
	router Router
	health Health
	holds  *Holds
}

// IsRetired reports whether an operator has declared the broker gone for good,
// even if it answers.
func (a *Availability) IsRetired(broker string) bool {
	return slices.Contains(a.router.RetiredBrokers(), broker)
}

// IsGone reports whether the broker is retired and does not answer. Its rows
// are claimed, and get other queues.
func (a *Availability) IsGone(broker string) bool {
	return a.IsRetired(broker) && !a.health.State(broker).Answers()
}

// WithGone adds the brokers that are gone.
func (a *Availability) WithGone(brokers []string) []string {
	brokers = slices.Clone(brokers)
	for _, broker := range a.router.RetiredBrokers() {
		if a.IsGone(broker) && !slices.Contains(brokers, broker) {
			brokers = append(brokers, broker)
		}
	}

	return brokers
}

// IsOpen reports whether the broker takes messages or is gone, and the topic is
// not paused there.
func (a *Availability) IsOpen(g txn.Group) bool {
	takes := a.health.State(g.Broker) < health.Failing && !a.holds.HoldsTopic(g)
	return (takes || a.IsGone(g.Broker)) && !a.health.Topic(g).Paused
}

// Accepts is IsOpen for published messages, which cannot be moved off a broker
// that is gone.
func (a *Availability) Accepts(g txn.Group) bool { return !a.IsGone(g.Broker) && a.IsOpen(g) }

// Brokers returns the brokers to which ordered messages of the topic can be
// delivered.
func (a *Availability) Brokers(topic string) []string {
	return slices.DeleteFunc(a.WithGone(a.broker.Brokers()), func(broker string) bool {
		return !a.IsOpen(txn.Group{Broker: broker, Topic: topic})
	})
}

// Outlook says how a new message of the topic would fare on the broker.
// hasBacklog says whether earlier messages wait ahead of it.
func (a *Availability) Outlook(g txn.Group, hasBacklog bool) txn.Outlook {
	state := a.health.State(g.Broker)

	switch {
	case state == health.Silent:
		return txn.OutlookDown
	case !hasBacklog && !a.holds.HoldsTopic(g):
		return txn.OutlookPrompt
	case state >= health.Refusing, a.health.Topic(g).Paused, a.holds != nil && a.holds.connection(g.Broker) == 0:
		return txn.OutlookDown // the wait has no end in sight
	default:
		return txn.OutlookLate
	}
}

// GroupOf returns the topic and broker of a message.
func GroupOf(m *txn.Message) txn.Group { return txn.Group{Broker: m.Queue.Broker, Topic: m.Topic} }

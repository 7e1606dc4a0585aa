package routing

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

// typeNeeds has the settings of a topic that not every topic type can honour.
// Each field names a part of the configuration that has the setting, or is empty.
type typeNeeds struct{ order, lanes string }

// typeNeeds returns the needs of the topics that have any.
func (c Config) typeNeeds() map[string]typeNeeds {
	byTopic := make(map[string]typeNeeds)
	add := func(owner string, d txn.Destination) {
		needs := byTopic[d.Topic]
		if d.OrderedSelector != "" {
			needs.order = owner
		}
		if d.Selector != nil && d.Selector.Name() == selector.TypeLanes {
			needs.lanes = owner
		}

		if needs != (typeNeeds{}) {
			byTopic[d.Topic] = needs
		}
	}

	for _, kind := range c.Kinds {
		add("kind "+kind.Name, kind.Destination)
	}
	for _, d := range slices.AppendSeq(slices.Clone(c.Published), maps.Values(c.Topics)) {
		add("the topic", d)
	}

	return byTopic
}

// check returns an error if a topic of this type cannot meet the needs.
func (n typeNeeds) check(topic string, t txn.TopicType) error {
	var problem string
	switch {
	case t == txn.TopicNormal && n.order != "":
		problem = "the proxy picks the queues, so it cannot keep an order: remove `ordered` from " + n.order
	case t == txn.TopicNormal && n.lanes != "":
		problem = "the proxy picks the queues, so it cannot have lanes: remove the lanes from " + n.lanes
	case t == txn.TopicTransaction && n.order != "":
		problem = "the proxy does not wait for commits, so it cannot keep an order: remove `ordered` from " + n.order
	default:
		return nil
	}

	return &txn.SendError{
		Outcome: txn.Unsent,
		Reason:  txn.ReasonSettings,
		Detail:  fmt.Sprintf("topic %s has the type %s, where %s, or use a topic of the type FIFO", topic, t, problem),
	}
}

// TypeReader knows the types of topics; see Broker.
type TypeReader interface {
	Queues(ctx context.Context, topic string) ([]txn.Queue, error)
	TopicType(topic string) txn.TopicType
}

// CheckTypes returns an error that names each topic whose type cannot honour
// the configuration. It skips a topic whose type is unknown now: a Router
// refuses the messages of that topic once it learns the type.
func (c Config) CheckTypes(ctx context.Context, broker TypeReader) error {
	needs := c.typeNeeds()

	var errs []error
	for _, topic := range slices.Sorted(maps.Keys(needs)) {
		if ctx.Err() != nil {
			break
		}

		_, _ = broker.Queues(ctx, topic) // only to load the type
		if err := needs[topic].check(topic, broker.TopicType(topic)); err != nil {
			errs = append(errs, errors.New(txn.DetailOf(err)))
		}
	}

	return errors.Join(errs...)
}

// usableQueues returns the broker's live queues of the topic, or an error if
// the topic's type cannot honour the configuration.
func (r *Router) usableQueues(ctx context.Context, v *view) ([]txn.Queue, error) {
	live, err := r.broker.Queues(ctx, v.topic)
	if err != nil {
		return nil, err
	}

	if v.needs != (typeNeeds{}) {
		if err := v.needs.check(v.topic, r.broker.TopicType(v.topic)); err != nil {
			return nil, txn.ToClientError(err, queuesUnknown)
		}
	}

	if txn.IsAnyQueue(live) && v.anyQueueLogged.CompareAndSwap(false, true) {
		r.log.InfoContext(ctx, "the topic has the type NORMAL: the proxy picks the queues, and selectors have no effect",
			"topic", v.topic)
	}

	return live, nil
}

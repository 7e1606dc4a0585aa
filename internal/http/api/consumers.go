package api

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// Consumers asks brokers how far consumer groups have come; rocketmq.Client
// implements it. All methods return when ctx ends, and their results say what
// could not be read.
type Consumers interface {
	// Consumption returns the offsets of a delivered message and of the topic's
	// groups in its queue.
	Consumption(ctx context.Context, topic string, q txn.Queue, uniqKey string) txn.Consumption
	// Lags returns the lags of the topic's groups in the sorted queues.
	Lags(ctx context.Context, topic string, queues []txn.Queue) txn.Lags
}

// consumersTimeout is how long a request waits for the offsets. A person waits
// for the answer, so a silent broker is reported soon.
const consumersTimeout = 2 * time.Second

// consumersJSON is the schema Consumers of openapi.yaml.
type consumersJSON struct {
	Topic    reply.Optional `json:"topic"`
	Queue    *reply.Queue   `json:"queue"`
	Offset   *int64         `json:"offset"`
	Groups   []consumerJSON `json:"groups"`
	Complete bool           `json:"complete"`
	Detail   reply.Optional `json:"detail"`
}

type consumerJSON struct {
	Group  string         `json:"group"`
	Offset *int64         `json:"offset"`
	Passed *bool          `json:"passed"`
	GaveUp *bool          `json:"gave_up"`
	Detail reply.Optional `json:"detail"`
}

// GetConsumers answers, for each consumer group, whether its offset has passed the
// transaction's own message.
func (h *Handlers) GetConsumers(w http.ResponseWriter, r *http.Request) error {
	t, err := h.Access.FindByPath(r, h.Transactions)
	if err != nil {
		return err
	}

	c := txn.Consumption{Detail: "the message is not known to be visible to consumers"}
	if t.Delivery == txn.DeliveryDelivered {
		ctx, cancel := context.WithTimeout(r.Context(), consumersTimeout)
		defer cancel()
		c = h.Consumers.Consumption(ctx, t.Topic, t.Route.Queue, t.MessageID)
	}

	answer := consumersJSON{
		Topic:    reply.Optional(t.Topic),
		Queue:    reply.OptionalQueue(t.Route.Queue),
		Offset:   c.Offset,
		Complete: c.Detail == "",
		Detail:   reply.Optional(c.Detail),
	}

	for _, g := range c.Groups {
		group := consumerJSON{Group: g.Group, Offset: g.Offset, Detail: reply.Optional(g.Detail)}
		if g.Offset != nil && c.Offset != nil {
			group.Passed = new(*g.Offset > *c.Offset)
		} else {
			group.Detail = cmp.Or(group.Detail, "the offset of the message is not known")
		}
		if gaveUp, isKnown := c.GaveUp[g.Group]; isKnown {
			group.GaveUp = &gaveUp
		}
		answer.Groups = append(answer.Groups, group)
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

// usageJSON is the schema TopicUsage of openapi.yaml.
type usageJSON struct {
	Topic    string           `json:"topic"`
	Sample   sampleJSON       `json:"sample"`
	Queues   []queueShareJSON `json:"queues"`
	Groups   []groupLagJSON   `json:"groups"`
	Complete bool             `json:"complete"`
	Detail   reply.Optional   `json:"detail"`
}

type sampleJSON struct {
	Messages int           `json:"messages"`
	Keys     int           `json:"keys"`
	Since    reply.Instant `json:"since"`
}

type queueShareJSON struct {
	Broker   string  `json:"broker"`
	ID       int     `json:"id"`
	Messages int     `json:"messages"`
	Keys     int     `json:"keys"`
	KeyShare float64 `json:"key_share"`
}

type groupLagJSON struct {
	Group  string         `json:"group"`
	Lag    *int64         `json:"lag"`
	Queues []queueLagJSON `json:"queues"`
	Detail reply.Optional `json:"detail"`
}

type queueLagJSON struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
	Offset int64  `json:"offset"`
	Lag    int64  `json:"lag"`
}

// GetTopicUsage answers with each queue's share of the recent shard keys, and with
// the lag of each consumer group.
func (h *Handlers) GetTopicUsage(w http.ResponseWriter, r *http.Request) error {
	filter := txn.Filter{Topic: chi.URLParam(r, "topic")}
	if err := permit.AllowTopic(r.Context(), filter.Topic); err != nil {
		return err
	}

	routeCtx, cancel := context.WithTimeout(r.Context(), consumersTimeout)
	defer cancel()
	listed, listErr := h.Routes.TopicQueues(routeCtx, filter.Topic)
	if txn.CodeOf(listErr) == txn.CodeNotFound {
		return listErr
	}

	permit.Restrict(&filter, access.Of(r.Context()))
	samples, err := h.Records.SampleQueues(r.Context(), filter)
	if err != nil {
		return err
	}

	answer, queues := encodeShares(listed.Queues, samples)
	lagCtx, cancel := context.WithTimeout(r.Context(), consumersTimeout)
	defer cancel()
	lags := h.Consumers.Lags(lagCtx, filter.Topic, queues)

	detail := cmp.Or(lags.Detail, txn.FailureReason(listErr))
	answer.Topic = filter.Topic
	answer.Groups = encodeLags(lags.Groups)
	answer.Complete = detail == ""
	answer.Detail = reply.Optional(detail)

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

// encodeShares returns the shares of all queues that are listed or sampled, and
// these queues, sorted. Only the sample still has the queues of a broker that
// name servers have dropped.
func encodeShares(listed []txn.QueueState, samples []txn.QueueSample) (answer usageJSON, queues []txn.Queue) {
	byQueue := make(map[txn.Queue]txn.QueueSample)
	for _, q := range listed {
		byQueue[q.Queue] = txn.QueueSample{}
	}

	total := &answer.Sample
	for i, s := range samples {
		if s.Queue != txn.AnyQueue {
			byQueue[s.Queue] = s
		}

		total.Messages += s.Messages
		total.Keys += s.Keys
		if i == 0 || s.Since.Before(time.Time(total.Since)) {
			total.Since = reply.Instant(s.Since)
		}
	}

	queues = slices.SortedFunc(maps.Keys(byQueue), txn.Queue.Compare)
	for _, q := range queues {
		s := byQueue[q]
		answer.Queues = append(answer.Queues, queueShareJSON{
			Broker:   q.Broker,
			ID:       q.ID,
			Messages: s.Messages,
			Keys:     s.Keys,
			KeyShare: float64(s.Keys) / float64(max(1, total.Keys)),
		})
	}

	return answer, queues
}

func encodeLags(groups []txn.GroupLag) (list []groupLagJSON) {
	for _, g := range groups {
		group := groupLagJSON{Group: g.Group, Detail: reply.Optional(g.Detail)}
		sum := int64(0)
		for _, q := range g.Queues {
			sum += q.Lag
			group.Lag = &sum
			group.Queues = append(group.Queues, queueLagJSON{q.Queue.Broker, q.Queue.ID, q.Offset, q.Lag})
		}

		list = append(list, group)
	}

	return list
}

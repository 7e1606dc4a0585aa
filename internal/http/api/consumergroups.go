package api

import (
	"net/http"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/survey"
)

// Survey has the latest readings of the consumer groups; survey.Survey implements it.
type Survey interface {
	// Report returns those of the wanted topics, without waiting for a broker.
	Report(isWanted func(topic string) bool) survey.Report
}

// consumerGroupsJSON is the schema ConsumerGroups of openapi.yaml.
type consumerGroupsJSON struct {
	Groups   []consumerGroupJSON `json:"groups"`
	Complete bool                `json:"complete"`
	Detail   reply.Optional      `json:"detail"`
}

type consumerGroupJSON struct {
	Group         string         `json:"group"`
	State         survey.State   `json:"state"`
	Topics        []string       `json:"topics"`
	Consumers     int            `json:"consumers"`
	Lag           *int64         `json:"lag"`
	OldestSeconds *float64       `json:"oldest_seconds"`
	Stall         *stallJSON     `json:"stall"`
	Detail        reply.Optional `json:"detail"`
}

type stallJSON struct {
	Seconds float64     `json:"seconds"`
	Topic   string      `json:"topic"`
	Queue   reply.Queue `json:"queue"`
	Offset  int64       `json:"offset"`
}

// ListConsumerGroups answers with the state of each consumer group of the key's topics.
func (h *Handlers) ListConsumerGroups(w http.ResponseWriter, r *http.Request) error {
	report := h.Survey.Report(access.Of(r.Context()).MayTopic)

	answer := consumerGroupsJSON{Complete: report.Detail == "", Detail: reply.Optional(report.Detail)}
	for _, g := range report.Groups {
		group := consumerGroupJSON{
			Group:     g.Name,
			State:     g.State,
			Topics:    g.Topics,
			Consumers: g.Consumers,
			Detail:    reply.Optional(g.Detail),
		}
		if g.HasOffsets {
			group.Lag = &g.Lag
			group.OldestSeconds = new(g.Oldest.Seconds())
		}
		if s := g.Stall; s.For > 0 {
			queue := reply.Queue{Broker: s.Broker, ID: s.Queue}
			group.Stall = &stallJSON{Seconds: s.For.Seconds(), Topic: s.Topic, Queue: queue, Offset: s.Offset}
		}

		answer.Groups = append(answer.Groups, group)
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

package api

import (
	"context"
	"net/http"
	"slices"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/reply"
)

// deadLettersJSON is the schema DeadLetters of openapi.yaml.
type deadLettersJSON struct {
	Groups   []groupDeadLettersJSON `json:"groups"`
	Complete bool                   `json:"complete"`
	Detail   reply.Optional         `json:"detail"`
}

type groupDeadLettersJSON struct {
	Group    string        `json:"group"`
	Topics   []string      `json:"topics"`
	Count    int64         `json:"count"`
	NewestAt reply.Instant `json:"newest_at"`
}

// ListDeadLetters answers with the consumer groups that have given messages up.
func (h *Handlers) ListDeadLetters(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), consumersTimeout)
	defer cancel()

	found := h.Consumers.DeadLetters(ctx, func(topic string) bool {
		_, isConfigured := slices.BinarySearch(h.Topics, topic)
		return isConfigured && access.Of(ctx).MayTopic(topic)
	})

	answer := deadLettersJSON{Complete: found.Detail == "", Detail: reply.Optional(found.Detail)}
	for _, g := range found.Groups {
		answer.Groups = append(answer.Groups,
			groupDeadLettersJSON{Group: g.Group, Topics: g.Topics, Count: g.Count, NewestAt: reply.Instant(g.NewestAt)})
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

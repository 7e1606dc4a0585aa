package client

import (
	"context"
	"net/http"
)

// Consumers says which consumer groups have passed a message.
type Consumers struct {
	Topic    string          `json:"topic"`
	Queue    *Queue          `json:"queue"`  // nil until it is chosen
	Offset   *int64          `json:"offset"` // of the message in its queue; nil: not known
	Groups   []ConsumerGroup `json:"groups"` // sorted by name
	Complete bool            `json:"complete"`
	Detail   string          `json:"detail"` // why the answer is not complete
}

// ConsumerGroup is the position of a consumer group in the queue of a message.
type ConsumerGroup struct {
	Group  string `json:"group"`
	Offset *int64 `json:"offset"` // of the next message that the group will read; nil: not known
	// Passed is nil if it is not known. A group also passes messages that it
	// filters out, or that it will retry later.
	Passed *bool  `json:"passed"`
	Detail string `json:"detail"` // why Passed is nil
	// GaveUp says that the message is among the group's dead letters, where it stays
	// after a replay. It is nil if that is not known.
	GaveUp *bool `json:"gave_up"`
}

// Consumers asks the broker which consumer groups have passed the message of a
// transaction. For a further message, pass its own id. A broker that does not
// answer or does not show the offsets is no error: the result is then not
// complete.
func (c *Client) Consumers(ctx context.Context, id string) (*Consumers, error) {
	path, err := transactionPath(id)
	if err != nil {
		return nil, err
	}

	return call[Consumers](ctx, c, retryIdempotent, request{method: http.MethodGet, path: path + "/consumers"})
}

package client

import (
	"context"
	"encoding/json"
	"net/http"
)

// RouteQuery has the values by which a selector chooses a queue. Set either
// Kind or Topic.
type RouteQuery struct {
	Kind        string            `json:"kind,omitempty"`
	Topic       string            `json:"topic,omitempty"`
	ShardKey    string            `json:"shard_key"`
	SelectorArg any               `json:"selector_arg,omitempty"`
	Payload     any               `json:"payload,omitempty"`
	Headers     map[string]string `json:"headers,omitempty"` // HTTP headers, for selectors that read them
}

// RoutePreview is the queue that a message would go to, and why.
type RoutePreview struct {
	Topic    string `json:"topic"`
	Queue    Queue  `json:"queue"` // zero in a NORMAL topic behind a proxy
	Lane     string `json:"lane"`
	Selector string `json:"selector"`
	Reason   string `json:"reason"` // why this queue was chosen, in human-readable form
	Queues   int    `json:"queues"` // the number of queues to choose from
}

// Preview asks which queue a message would go to now. Nothing is sent.
func (c *Client) Preview(ctx context.Context, q RouteQuery) (*RoutePreview, error) {
	body, err := marshal(q)
	if err != nil {
		return nil, err
	}

	return call[RoutePreview](ctx, c, retryIdempotent, request{
		method: http.MethodPost,
		path:   "/v1/routes/preview",
		body:   body,
	})
}

// Kind is a named sort of transaction, as the service's configuration declares it.
type Kind struct {
	Name        string          `json:"name"`
	Path        string          `json:"path"` // its own endpoint; may be empty
	Topic       string          `json:"topic"`
	Tag         string          `json:"tag"`
	FixedTag    bool            `json:"fixed_tag"`           // requests cannot give another tag
	IDInKeys    *bool           `json:"id_in_keys,omitzero"` // nil unless its topic has id_in_keys: false
	Selector    string          `json:"selector"`
	Local       string          `json:"local"`
	HasSchema   bool            `json:"has_schema"`
	Schema      json.RawMessage `json:"schema"` // JSON Schema of the payload, or null
	Ordered     bool            `json:"ordered"`
	Delivery    string          `json:"delivery"`
	Fallback    string          `json:"fallback"`
	Body        string          `json:"body"`
	Batch       bool            `json:"batch"`
	Messages    []MessageRule   `json:"messages"`    // rules for further messages
	ImmunityMS  *int64          `json:"immunity_ms"` // milliseconds; nil: the broker's setting
	TimeoutMS   int64           `json:"timeout_ms"`  // milliseconds
	ResultLimit int             `json:"result_limit"`

	// IdempotencyWindowMS is how long, at least, a repeated id gets the same
	// answer, in milliseconds; nil: for ever.
	IdempotencyWindowMS *int64 `json:"idempotency_window_ms"`
}

// MessageRule describes a further message of a kind's transactions, or one for
// each element of an array. A value that begins with / is a JSON Pointer into
// the object {payload, result, item, shard_key}. Any other value is used as it
// is.
type MessageRule struct {
	Topic      string            `json:"topic"`
	Each       string            `json:"each"` // pointer to the array; empty: one message
	ShardKey   string            `json:"shard_key"`
	Tag        string            `json:"tag"`
	Keys       []string          `json:"keys"`
	Properties map[string]string `json:"properties"`
	Body       string            `json:"body"`
}

// Kinds returns the configured kinds, sorted by name.
func (c *Client) Kinds(ctx context.Context) ([]Kind, error) {
	answer, err := call[struct {
		Items []Kind `json:"items"`
	}](ctx, c, retryIdempotent, request{method: http.MethodGet, path: "/v1/kinds"})
	if err != nil {
		return nil, err
	}

	return answer.Items, nil
}

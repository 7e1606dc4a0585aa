package api

import (
	"net/http"
	"slices"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// PreviewRoute answers with the queue that a message would go to.
func (h *Handlers) PreviewRoute(w http.ResponseWriter, r *http.Request, data []byte) error {
	query, err := decodePreview(data)
	if err != nil {
		return err
	}

	if query.Kind != "" {
		err = h.Kinds.Allow(r.Context(), query.Kind)
	} else {
		err = permit.AllowTopic(r.Context(), query.Topic)
	}
	if err != nil {
		return err
	}

	preview, err := h.Routes.Preview(r.Context(), query)
	if err != nil {
		return err
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, previewJSON{
		Topic:    preview.Topic,
		Queue:    reply.OptionalQueue(preview.Route.Queue),
		Lane:     reply.Optional(preview.Route.Lane),
		Selector: preview.Route.Selector,
		Reason:   preview.Route.Reason,
		Queues:   preview.Queues,
	})
}

// previewJSON is the schema RoutePreview of openapi.yaml.
type previewJSON struct {
	Topic    string         `json:"topic"`
	Queue    *reply.Queue   `json:"queue"`
	Lane     reply.Optional `json:"lane"`
	Selector string         `json:"selector"`
	Reason   string         `json:"reason"`
	Queues   int            `json:"queues"`
}

// previewDecoder reads the body of a request for a preview.
type previewDecoder struct {
	input.Decoder
	query   txn.RouteQuery
	headers http.Header
}

func decodePreview(data []byte) (txn.RouteQuery, error) {
	d := &previewDecoder{headers: make(http.Header)}
	d.query.Header = d.headers.Get

	err := d.Object(data, d.readField, d.complete)
	return d.query, err
}

// complete checks that exactly one of kind and topic is given, and that the
// shard key is valid.
func (d *previewDecoder) complete() {
	switch {
	case d.query.Kind == "" && d.query.Topic == "":
		d.AddError("", "kind or topic is required")
	case d.query.Kind != "" && d.query.Topic != "":
		d.AddError("/topic", "must be left out when kind is given: the kind has a topic")
	}

	d.Errors = append(d.Errors, txn.CheckShardKey(d.query.ShardKey)...)
}

func (d *previewDecoder) readField(name []byte) error {
	switch string(name) {
	case "kind":
		return d.readName(&d.query.Kind)
	case "topic":
		return d.readName(&d.query.Topic)
	case "shard_key":
		return d.Text(&d.query.ShardKey)
	case "selector_arg":
		return d.Argument(&d.query.Arg)
	case "payload":
		return d.Raw(&d.query.Payload)
	case "headers": // those that the real request would have
		return d.StringMap(d.headers.Set)
	default:
		return d.RejectUnknown()
	}
}

// readName reads the name of a kind or a topic.
func (d *previewDecoder) readName(to *string) error {
	err := d.NonEmpty(to, "must not be empty")
	if n := len(*to); n > maxKindLength {
		d.AddErrorHere("has %d bytes, at most %d are allowed", n, maxKindLength)
	}
	return err
}

// ListTopics answers with the configured topics that the principal may use,
// including those without kinds.
func (h *Handlers) ListTopics(w http.ResponseWriter, r *http.Request) error {
	var answer topicsJSON
	for _, topic := range h.Topics {
		if access.Of(r.Context()).MayTopic(topic) {
			answer.Items = append(answer.Items, topicNameJSON{topic})
		}
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

// topicsJSON is the schema Topics of openapi.yaml.
type topicsJSON struct {
	Items []topicNameJSON `json:"items"`
}

type topicNameJSON struct {
	Name string `json:"name"`
}

// GetTopicQueues answers with the queues of a topic.
func (h *Handlers) GetTopicQueues(w http.ResponseWriter, r *http.Request) error {
	topic := chi.URLParam(r, "topic")
	if err := permit.AllowTopic(r.Context(), topic); err != nil {
		return err
	}

	queues, err := h.Routes.TopicQueues(r.Context(), topic)
	if err != nil {
		return err
	}

	if permit.IsRestricted(r.Context()) {
		p := access.Of(r.Context())
		queues.Kinds = slices.DeleteFunc(slices.Clone(queues.Kinds), func(k txn.KindRouting) bool {
			return !p.MayKind(k.Kind, topic)
		})
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, encodeTopic(&queues))
}

// topicJSON is the schema TopicQueues of openapi.yaml.
type topicJSON struct {
	Topic     string            `json:"topic"`
	Selector  string            `json:"selector"`
	OnChange  txn.OnChange      `json:"on_change"`
	Kinds     []kindRoutingJSON `json:"kinds"`
	Queues    []queueStateJSON  `json:"queues"`
	ChangedAt reply.Instant     `json:"changed_at"`
	Accepted  *acceptedJSON     `json:"accepted"`
}

type kindRoutingJSON struct {
	Kind     string       `json:"kind"`
	Selector string       `json:"selector"`
	OnChange txn.OnChange `json:"on_change"`
}

type queueStateJSON struct {
	Broker   string `json:"broker"`
	ID       int    `json:"id"`
	Writable bool   `json:"writable"`
	Readable bool   `json:"readable"`
	Accepted *bool  `json:"accepted"`
	Answers  bool   `json:"answers"`
}

type acceptedJSON struct {
	Version int64         `json:"version"`
	At      reply.Instant `json:"at"`
	PauseMS int64         `json:"pause_ms"`
}

func encodeTopic(t *txn.TopicQueues) topicJSON {
	out := topicJSON{
		Topic:     t.Topic,
		Selector:  t.Selector,
		OnChange:  t.OnChange,
		Kinds:     make([]kindRoutingJSON, 0, len(t.Kinds)),
		Queues:    make([]queueStateJSON, 0, len(t.Queues)),
		ChangedAt: reply.Instant(t.ChangedAt),
	}

	for _, k := range t.Kinds {
		out.Kinds = append(out.Kinds, kindRoutingJSON(k))
	}

	for _, q := range t.Queues {
		state := queueStateJSON{
			Broker:   q.Broker,
			ID:       q.ID,
			Writable: q.Writable,
			Readable: q.Readable,
			Answers:  !q.Silent,
		}
		if t.Version > 0 {
			state.Accepted = new(q.Accepted)
		}
		out.Queues = append(out.Queues, state)
	}

	if t.Version > 0 {
		// Rounded up, because 0 means that the accepted queues are in use already.
		pause := (t.Pause + time.Millisecond - 1).Milliseconds()
		out.Accepted = &acceptedJSON{Version: t.Version, At: reply.Instant(t.AcceptedAt), PauseMS: pause}
	}

	return out
}

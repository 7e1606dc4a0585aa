package api

import (
	"context"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/cursor"
)

// DeadLetters finds the messages that consumer groups have given up;
// deadletters.Service implements it. Errors are *txn.Error.
type DeadLetters interface {
	// Count sums up the dead letters of each group. It stops asking brokers when ctx ends.
	Count(ctx context.Context, f deadletters.Filter) (deadletters.Counts, error)
	// List returns the dead letters that follow after. It stops asking brokers when ctx ends.
	List(ctx context.Context, f deadletters.Filter, after *deadletters.Letter, limit int) (deadletters.Page, error)
	// Body returns the body of a dead letter, or nil if its broker has it no more.
	Body(ctx context.Context, l *deadletters.Letter) ([]byte, error)
}

// deadLettersJSON is the schema DeadLetters of openapi.yaml.
type deadLettersJSON struct {
	Groups   []groupDeadLettersJSON `json:"groups"`
	Complete bool                   `json:"complete"`
	Detail   reply.Optional         `json:"detail"`
}

type groupDeadLettersJSON struct {
	Group        string        `json:"group"`
	Topics       []string      `json:"topics"`
	Count        int64         `json:"count"`
	NewestAt     reply.Instant `json:"newest_at"`
	Open         int64         `json:"open"`
	NewestOpenAt reply.Instant `json:"newest_open_at"`
}

// CountDeadLetters answers with the consumer groups that have given messages up.
func (h *Handlers) CountDeadLetters(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), consumersTimeout)
	defer cancel()

	found, err := h.DeadLetters.Count(ctx, permit.RestrictDeadLetters(deadletters.Filter{}, access.Of(ctx)))
	if err != nil {
		return err
	}

	answer := deadLettersJSON{Complete: found.Detail == "", Detail: reply.Optional(found.Detail)}
	for _, g := range found.Groups {
		answer.Groups = append(answer.Groups, groupDeadLettersJSON{
			Group:        g.Group,
			Topics:       g.Topics,
			Count:        g.Count,
			NewestAt:     reply.Instant(g.NewestAt),
			Open:         g.Open,
			NewestOpenAt: reply.Instant(g.NewestOpenAt),
		})
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

// deadLetterPageJSON is the schema DeadLetterPage of openapi.yaml.
type deadLetterPageJSON struct {
	Items      []deadLetterJSON `json:"items"`
	NextCursor reply.Optional   `json:"next_cursor"`
	Complete   bool             `json:"complete"`
	Detail     reply.Optional   `json:"detail"`
}

type deadLetterJSON struct {
	Group         string         `json:"group"`
	Topic         string         `json:"topic"`
	MessageID     string         `json:"message_id"`
	Transaction   reply.Optional `json:"transaction"`
	Kind          reply.Optional `json:"kind"`
	Keys          []string       `json:"keys"`
	Tag           reply.Optional `json:"tag"`
	Tries         int            `json:"tries"`
	DeadAt        reply.Instant  `json:"dead_at"`
	ReplayedAt    reply.Instant  `json:"replayed_at"`
	Broker        string         `json:"broker"`
	Offset        int64          `json:"offset"`
	Payload       jsontext.Value `json:"payload,omitzero"`
	PayloadBase64 string         `json:"payload_base64,omitzero"`
}

const (
	// deadLettersTimeout is how long a list waits for the brokers. It is longer than
	// consumersTimeout, because the first list has to read all dead letters.
	deadLettersTimeout = 5 * time.Second

	// maxPagePayloads ends a page early, once its payloads have this number of bytes.
	maxPagePayloads = 1 << 20
)

// ListDeadLetters answers with a page of dead letters, oldest first.
func (h *Handlers) ListDeadLetters(w http.ResponseWriter, r *http.Request) error {
	who := access.Of(r.Context())
	q := deadLettersRequest{listRequest: listRequest{limit: defaultLimit}}
	q.selected.State = deadletters.StateOpen
	if err := readQuery(r.URL.RawQuery, q.set); err != nil {
		return err
	}
	if q.withPayloads && !who.May(access.ScopeReadPayload) {
		return permit.MissingScope(access.ScopeReadPayload)
	}

	after, err := h.openLetterCursor(r.Context(), &q)
	if err != nil {
		return err
	}

	listCtx, cancel := context.WithTimeout(r.Context(), deadLettersTimeout)
	defer cancel()
	page, err := h.DeadLetters.List(listCtx, permit.RestrictDeadLetters(q.selected, who), after, q.limit)
	if err != nil {
		return err
	}

	answer := deadLetterPageJSON{Complete: page.Detail == "", Detail: reply.Optional(page.Detail)}
	for i := range page.Letters {
		answer.Items = append(answer.Items, encodeDeadLetter(who, &page.Letters[i]))
	}

	share := h.Bodies.ShareOf(r)
	defer share.Free()
	if q.withPayloads {
		n, size, err := h.addPayloads(r.Context(), page.Letters, answer.Items)
		if err != nil {
			return err
		}
		if err := reserve(share, size); err != nil {
			return err
		}
		answer.Items = answer.Items[:n]
	}

	if n := len(answer.Items); page.HasMore || n < len(page.Letters) {
		last := &page.Letters[n-1]
		at := cursor.Position{At: last.DeadAt, ID: fmt.Sprintf(letterPosition, last.Group, last.Broker, last.Offset)}
		next, err := h.Cursors.Seal(r.Context(), q.cursorScope(), at)
		if err != nil {
			return cursorsUnavailable(err)
		}
		answer.NextCursor = reply.Optional(next)
	}

	return reply.WriteJSON(w, http.StatusOK, reply.TypeJSON, answer)
}

func encodeDeadLetter(who *access.Principal, l *deadletters.Letter) deadLetterJSON {
	return deadLetterJSON{
		Group:       l.Group,
		Topic:       l.Topic,
		MessageID:   l.MessageID,
		Transaction: reply.Optional(txn.ClientID(who.OwnTenant(), l.Transaction)),
		Kind:        reply.Optional(l.Kind),
		Keys:        l.Keys,
		Tag:         reply.Optional(l.Tag),
		Tries:       l.Tries,
		DeadAt:      reply.Instant(l.DeadAt),
		ReplayedAt:  reply.Instant(l.ReplayedAt),
		Broker:      l.Broker,
		Offset:      l.Offset,
	}
}

// addPayloads reads the bodies of the first n letters, which have size bytes together.
func (h *Handlers) addPayloads(
	ctx context.Context, letters []deadletters.Letter, items []deadLetterJSON,
) (n, size int, err error) {
	ctx, cancel := context.WithTimeout(ctx, deadLettersTimeout)
	defer cancel()

	for ; n < len(letters) && size < maxPagePayloads; n++ {
		body, err := h.DeadLetters.Body(ctx, &letters[n])
		if err != nil {
			return 0, 0, err
		}
		size += len(body)

		items[n].Payload = body
		if !items[n].Payload.IsValid() {
			items[n].Payload = jsontext.Value("null")
			items[n].PayloadBase64 = base64.StdEncoding.EncodeToString(body)
		}
	}

	return n, size, nil
}

// letterPosition is the format of the group, the broker and the offset in a cursor.
const letterPosition = "%q %q %d"

// openLetterCursor returns the last letter of the previous page, or nil.
func (h *Handlers) openLetterCursor(ctx context.Context, q *deadLettersRequest) (after *deadletters.Letter, err error) {
	if !q.hasCursor {
		return nil, nil
	}

	at, err := h.Cursors.Open(ctx, q.cursorScope(), q.cursor)
	if errors.Is(err, cursor.ErrForeign) || errors.Is(err, cursor.ErrOtherRequest) {
		return nil, txn.Invalid(txn.FieldError{Pointer: "/cursor", Message: err.Error()})
	}
	if err != nil {
		return nil, cursorsUnavailable(err)
	}

	after = &deadletters.Letter{DeadAt: at.At}
	if _, err := fmt.Sscanf(at.ID, letterPosition, &after.Group, &after.Broker, &after.Offset); err != nil {
		return nil, txn.Invalid(txn.FieldError{Pointer: "/cursor", Message: cursor.ErrForeign.Error()})
	}

	return after, nil
}

// deadLettersRequest is the query of a request for a page of dead letters.
type deadLettersRequest struct {
	listRequest  // only its limit and cursor
	selected     deadletters.Filter
	withPayloads bool
}

// set sets a parameter. It returns what is wrong with the value, or "".
func (q *deadLettersRequest) set(name, value string) (mistake string) {
	switch {
	case slices.Contains(input.DeadLetterFields, name):
		return input.SetDeadLetterFilter(&q.selected, name, value)
	case name == "limit" || name == "cursor":
		return q.listRequest.set(name, value)
	case name == "state":
		if !slices.Contains([]string{"open", "replayed", "all"}, value) {
			return "must be one of open, replayed, all"
		}
		q.selected.State = deadletters.State(strings.TrimPrefix(value, "all"))
		return ""
	case name == "payload":
		if value != "true" && value != "false" {
			return "must be one of true, false"
		}
		q.withPayloads = value == "true"
		return ""
	default:
		known := strings.Join(input.DeadLetterFields, ", ") + ", state, payload, limit, cursor"
		return "is not a parameter of this request; these are: " + known
	}
}

// cursorScope encodes the filter as a text. A cursor is valid only for requests with
// the same text.
func (q *deadLettersRequest) cursorScope() string {
	f := &q.selected
	return fmt.Sprintf("%q", []string{
		"dead letters", f.Group, f.Topic, f.Transaction, f.MessageID, string(f.State),
		f.Since.UTC().Format(time.RFC3339Nano), f.Until.UTC().Format(time.RFC3339Nano),
	})
}

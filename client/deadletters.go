package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// DeadLetter is a message that a consumer group has given up.
type DeadLetter struct {
	Group       string    `json:"group"`
	Topic       string    `json:"topic"`
	MessageID   string    `json:"message_id"`
	Transaction string    `json:"transaction"` // empty: the message has no transaction
	Kind        string    `json:"kind"`
	Keys        []string  `json:"keys"`
	Tag         string    `json:"tag"`
	Tries       int       `json:"tries"`
	DeadAt      time.Time `json:"dead_at"`
	ReplayedAt  time.Time `json:"replayed_at"` // zero while it is open
	Broker      string    `json:"broker"`
	Offset      int64     `json:"offset"`

	// The body, if the query has asked for it: Payload if it is JSON, and otherwise
	// OtherPayload.
	Payload      json.RawMessage `json:"payload"`
	OtherPayload []byte          `json:"payload_base64"`
}

// DeadLetterPage is a part of the list of dead letters, oldest first.
type DeadLetterPage struct {
	Items      []DeadLetter `json:"items"`
	NextCursor string       `json:"next_cursor"` // empty on the last page
	Complete   bool         `json:"complete"`
	Detail     string       `json:"detail"` // why dead letters may be missing
}

// DeadLetterFilter selects dead letters. A zero field selects all.
type DeadLetterFilter struct {
	Group       string    `json:"group"`
	Topic       string    `json:"topic,omitzero"`
	Transaction string    `json:"transaction,omitzero"`
	MessageID   string    `json:"message_id,omitzero"`
	Since       time.Time `json:"since,omitzero"`
	Until       time.Time `json:"until,omitzero"`
}

// DeadLetterQuery asks for a page of dead letters.
type DeadLetterQuery struct {
	DeadLetterFilter
	State   string // open, replayed or all; empty: open
	Payload bool   // add the bodies, which needs the scope read:payload
	Limit   int    // 0: the service's default
	Cursor  string // the NextCursor of the page before
}

// DeadLetters returns a page of dead letters. A broker that does not answer or does not
// show them is no error: the page is then not complete.
func (c *Client) DeadLetters(ctx context.Context, q DeadLetterQuery) (*DeadLetterPage, error) {
	query := url.Values{"payload": {strconv.FormatBool(q.Payload)}}
	for name, value := range map[string]string{
		"group": q.Group, "topic": q.Topic, "transaction": q.Transaction, "message_id": q.MessageID,
		"state": q.State, "cursor": q.Cursor,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	for name, at := range map[string]time.Time{"since": q.Since, "until": q.Until} {
		if !at.IsZero() {
			query.Set(name, at.Format(time.RFC3339Nano))
		}
	}
	if q.Limit != 0 {
		query.Set("limit", strconv.Itoa(q.Limit))
	}

	return call[DeadLetterPage](ctx, c, retryIdempotent,
		request{method: http.MethodGet, path: "/v1/dead-letters/messages", query: query})
}

// ReplayRequest selects the dead letters to replay. It needs Group and Reason.
type ReplayRequest struct {
	DeadLetterFilter
	Reason string `json:"reason"`
	DryRun bool   `json:"dry_run"`
	Again  bool   `json:"again,omitzero"` // also those that were replayed before
}

// Replayed says how far a replay has come.
type Replayed struct {
	DryRun   bool   `json:"dry_run"`
	Selected int64  `json:"selected"` // a concurrent replay can take some of them
	Replayed int64  `json:"replayed"`
	Failed   int64  `json:"failed"`  // they stay open
	Repeats  int64  `json:"repeats"` // other messages that an ordered group behind a proxy reads again
	Complete bool   `json:"complete"`
	Detail   string `json:"detail"` // why it is not complete
}

// ReplayDeadLetters hands dead letters to their consumer group, and to no other. It
// calls progress, which may be nil, about once a second. Only ctx limits its time. It
// does not retry, but the caller may repeat it after any error. Check Complete of the
// result.
func (c *Client) ReplayDeadLetters(ctx context.Context, q ReplayRequest, progress func(Replayed)) (*Replayed, error) {
	body, err := marshal(q)
	if err != nil {
		return nil, err
	}

	r := request{method: http.MethodPost, path: "/v1/dead-letters/replays", body: body}
	response, err := c.open(ctx, r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.Header.Get("Content-Type") != "application/x-ndjson" {
		if _, err := readAnswer(r, response); err != nil {
			return nil, err
		}
		return nil, foreignProblem(response, "the answer is not from txsvc")
	}

	for lines := json.NewDecoder(response.Body); ; {
		var line struct {
			Progress, Result *Replayed
			Error            *Problem
		}
		switch err := lines.Decode(&line); {
		case err != nil:
			return nil, fmt.Errorf("client: the answer to the replay was cut off: %w", err)
		case line.Error != nil:
			return nil, line.Error
		case line.Result != nil:
			return line.Result, nil
		case line.Progress != nil && progress != nil:
			progress(*line.Progress)
		}
	}
}

package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
)

// maxConsumerLookups is the number of a transaction's messages for which tx get shows
// the consumer groups.
const maxConsumerLookups = 10

// consumerLines returns a line for each consumer group of the transaction's
// delivered messages. JSON output has none, because it is the service's answer
// as it is.
func (c *txGet) consumerLines(ctx context.Context, out output, transaction []byte) ([]string, error) {
	if out.json {
		return nil, nil
	}

	type message struct{ ID, Delivery string }
	var t struct {
		message
		Messages []message
	}
	if err := json.Unmarshal(transaction, &t); err != nil {
		return nil, fmt.Errorf("reading the answer: %w", err)
	}

	messages := t.Messages
	if messages == nil {
		messages = []message{t.message}
	}

	tenant := strings.TrimSuffix(c.ID, t.ID) // an operator of all tenants needs full ids
	found := make([][]string, min(len(messages), maxConsumerLookups))
	var lookups sync.WaitGroup
	for i := range found {
		if messages[i].Delivery == "delivered" {
			lookups.Go(func() { found[i] = c.messageConsumerLines(ctx, tenant+messages[i].ID) })
		}
	}
	lookups.Wait()

	var lines []string
	for i := range found {
		for _, line := range found[i] {
			if len(messages) > 1 {
				line = messages[i].ID + ": " + line
			}
			lines = append(lines, line)
		}
	}
	if len(messages) > maxConsumerLookups {
		lines = append(lines, "for the other messages, run txsvc tx get with their ids")
	}

	return lines, nil
}

// messageConsumerLines returns the lines for one message. An error becomes a line,
// because the transaction is worth showing without its consumers.
func (c *txGet) messageConsumerLines(ctx context.Context, id string) (lines []string) {
	var answer struct {
		Offset int64
		Detail string
		Groups []struct {
			Group, Detail string
			Offset        int64
			Passed        *bool
			GaveUp        *bool `json:"gave_up"`
		}
	}

	body, err := c.call(ctx, http.MethodGet, "/v1/transactions/"+url.PathEscape(id)+"/consumers", http.Header{})
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}

	switch {
	case err != nil:
		return []string{"not known: " + err.Error()}
	case answer.Detail != "":
		lines = append(lines, "not known: "+answer.Detail)
	case len(answer.Groups) == 0:
		return []string{"the topic has no consumer group"}
	}

	for _, g := range answer.Groups {
		switch offsets := fmt.Sprintf(" (group at offset %d, message at %d)", g.Offset, answer.Offset); {
		case g.GaveUp != nil && *g.GaveUp:
			lines = append(lines, c.deadLetterLine(ctx, id, g.Group))
		case g.Passed == nil:
			lines = append(lines, g.Group+" is not known: "+g.Detail)
		case *g.Passed && g.GaveUp == nil:
			lines = append(lines, g.Group+" has passed the message"+offsets+"; its dead letters cannot be read")
		case *g.Passed:
			lines = append(lines, g.Group+" has passed the message"+offsets)
		default:
			lines = append(lines, g.Group+" has not passed the message"+offsets)
		}
	}

	return lines
}

// deadLetterLine returns the line for a group that has given the message up.
func (c *txGet) deadLetterLine(ctx context.Context, id, group string) string {
	query := url.Values{"group": {group}, "transaction": {id}, "state": {"all"}, "limit": {strconv.Itoa(maxPageSize)}}
	page, err := c.readDeadLetters(ctx, query)

	// The newest dead letter counts, because a replay that fails makes another one.
	var newest struct {
		ReplayedAt string `json:"replayed_at"`
	}
	isKnown := err == nil && len(page.Items) > 0 && page.Next == "" && page.Detail == ""
	if isKnown && json.Unmarshal(page.Items[len(page.Items)-1], &newest) == nil && newest.ReplayedAt != "" {
		return group + " had given the message up, and its dead letter was replayed at " + newest.ReplayedAt
	}

	return group + " has given the message up: it is a dead letter in %DLQ%" + group +
		", and txsvc dead-letters replay hands it to the group again"
}

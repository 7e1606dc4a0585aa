package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/txsvc/txsvc/internal/txn"
)

type txList struct {
	Kind      string `help:"Of this kind."`
	State     string `help:"prepared, committed or rolled_back."`
	Delivery  string `help:"none, pending or delivered."`
	Parked    bool   `help:"Whose message is parked, and waits for an operator."`
	Scheduled bool   `help:"Whose message waits for its time."`
	Topic     string `help:"Whose message goes to this topic."`
	ShardKey  string `help:"With this shard key."`
	Key       string `help:"Whose message has this key. The search reads all rows, so add --after if you can."`
	After     string `placeholder:"TIME" help:"That began later than this, e.g. 2030-01-31T12:00:00Z."`
	Before    string `placeholder:"TIME" help:"That began earlier than this."`
	Limit     int    `short:"n" default:"50" help:"How many at most; 0: all."`
	remote
}

const maxPageSize = 200

// Run lists transactions, page by page.
func (c *txList) Run(ctx context.Context, out output) error {
	if c.Limit < 0 {
		return errors.New("--limit must be at least 0")
	}
	if err := c.fillFromDev(out); err != nil {
		return err
	}

	query := url.Values{}
	for name, value := range map[string]string{
		"kind":           c.Kind,
		"state":          c.State,
		"delivery":       c.Delivery,
		"topic":          c.Topic,
		"shard_key":      c.ShardKey,
		"key":            c.Key,
		"created_after":  c.After,
		"created_before": c.Before,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if c.Parked {
		query.Set("parked", "true")
	}
	if c.Scheduled {
		query.Set("scheduled", "true")
	}

	remaining := c.Limit
	for firstPage := true; ; firstPage = false {
		size := maxPageSize
		if c.Limit > 0 {
			size = min(remaining, maxPageSize)
		}
		query.Set("limit", strconv.Itoa(size))

		body, err := c.call(ctx, http.MethodGet, "/v1/transactions?"+query.Encode(), http.Header{})
		if err != nil {
			return err
		}

		var page struct {
			Items []json.RawMessage
			Next  string `json:"next_cursor"`
		}
		if err := json.Unmarshal(body, &page); err != nil {
			return fmt.Errorf("reading the answer: %w", err)
		}

		if firstPage && !out.json {
			fmt.Fprintf(out.stdout, listRowFormat, "CREATED", "STATE", "DELIVERY", "KIND", "SHARD KEY", "ID")
		}
		for _, item := range page.Items {
			if err := printListRow(out, item); err != nil {
				return err
			}
		}

		remaining -= len(page.Items)
		if page.Next == "" || (c.Limit > 0 && remaining <= 0) {
			return nil
		}
		query.Set("cursor", page.Next)
	}
}

const listRowFormat = "%-27s  %-11s  %-9s  %-20s  %-20s  %s\n"

// printListRow prints one transaction of a list. The reason of a pending one
// follows in a line of its own.
func printListRow(out output, item []byte) error {
	if out.json {
		return writeRawJSON(out.stdout, item)
	}

	var t struct {
		ID, Tenant, Kind, State, Delivery string
		ShardKey                          string `json:"shard_key"`
		CreatedAt                         string `json:"created_at"`
		DeliverAt                         string `json:"deliver_at"`
		Error                             struct{ Code, Message string }
	}
	if err := json.Unmarshal(item, &t); err != nil {
		return fmt.Errorf("reading the answer: %w", err)
	}

	if t.Tenant != "" {
		t.ID += " of " + t.Tenant
	}

	_, err := fmt.Fprintf(out.stdout, listRowFormat,
		printable(t.CreatedAt), printable(t.State), printable(t.Delivery),
		printable(t.Kind), printable(t.ShardKey), printable(t.ID))
	if err == nil && t.DeliverAt != "" {
		_, err = fmt.Fprintf(out.stdout, "  deliver_at: %s\n", printable(t.DeliverAt))
	}
	if err == nil && t.Delivery == string(txn.DeliveryPending) && t.Error.Code != "" {
		_, err = fmt.Fprintf(out.stdout, "  %s: %s\n", printable(t.Error.Code), printable(t.Error.Message))
	}

	return err
}

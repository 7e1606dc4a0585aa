package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"uuid"
)

// appendNote appends the fields of the n-th request, which inserts a note. All
// contenders use it except those for orders.
func appendNote(b []byte, n, keys int) []byte {
	customer := int64(n * 7919 % keys)

	b = append(b, `"shard_key":"customer-`...)
	b = strconv.AppendInt(b, customer, 10)
	b = append(b, `","payload":{"n":`...)
	b = strconv.AppendInt(b, int64(n), 10)
	b = append(b, `,"customer":"customer-`...)
	b = strconv.AppendInt(b, customer, 10)

	return append(b, `","text":"two of tea, one cup; ring twice"}`...)
}

// appendOrder appends the fields of an order with two items.
func appendOrder(b []byte, n, keys int) []byte {
	customer := int64(n * 7919 % keys)

	b = append(b, `"shard_key":"customer-`...)
	b = strconv.AppendInt(b, customer, 10)
	b = append(b, `","payload":{"customer":"customer-`...)
	b = strconv.AppendInt(b, customer, 10)

	return append(b, `","currency":"EUR","items":[{"sku":"tea","quantity":2,"amount_minor":450},`+
		`{"sku":"cup","quantity":1,"amount_minor":1200}]}`...)
}

// appendBody appends the body of the n-th request. Requests to txsvc have an id
// like those of the Go client, unless the contender leaves it out.
func (c *contender) appendBody(b []byte, n int) []byte {
	b = append(b, '{')
	if c.apiKey != "" && !c.withoutID {
		b = append(b, `"id":"`...)
		b = append(b, uuid.NewV7().String()...)
		b = append(b, `",`...)
	}
	b = c.fields(b, n, c.keys)

	return append(b, '}')
}

// appendRequest appends a complete HTTP request.
func (c *contender) appendRequest(b, scratch []byte, n int) (request, body []byte) {
	body = c.appendBody(scratch[:0], n)

	b = append(b, "POST "...)
	b = append(b, c.path...)
	b = append(b, " HTTP/1.1\r\nHost: 127.0.0.1\r\n"...)
	if c.apiKey != "" {
		b = append(b, "Authorization: Bearer "...)
		b = append(b, c.apiKey...)
		b = append(b, "\r\n"...)
	}
	b = append(b, "Content-Type: application/json\r\nContent-Length: "...)
	b = strconv.AppendInt(b, int64(len(body)), 10)
	b = append(b, "\r\n\r\n"...)

	return append(b, body...), body
}

func (b *bench) keysFile() string { return filepath.Join(b.dir, "keys.yaml") }

// ensureAPIKey creates the key for all requests to txsvc, unless it exists.
func (b *bench) ensureAPIKey(ctx context.Context) error {
	if b.apiKey != "" {
		return nil
	}

	args := []string{"keys", "new", "--name", "bench", "--scope", "submit", "--scope", "read", "--file", b.keysFile()}
	key, err := exec.CommandContext(ctx, b.txsvc, args...).Output()
	if err != nil {
		return fmt.Errorf("creating an API key: %w", err)
	}
	b.apiKey = strings.TrimSpace(string(key))

	return nil
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"uuid"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// maxClientConnections is twice the number of requests that the service admits,
// so that the service has to refuse requests before the clients queue them.
const maxClientConnections = 2048

// sender sends the n-th request once. It returns the cause of a refusal, or an
// empty string if the answer says that the transaction has committed.
type sender func(ctx context.Context, n int) (refusal string)

func (d *deployment) newSender(ctx context.Context) (sender, error) {
	var senders []sender
	for _, w := range d.way.all() {
		if w.statement == "" {
			senders = append(senders, d.newHTTPSender(w))
			continue
		}

		send, err := d.newSQLSender(ctx, w)
		if err != nil {
			return nil, err
		}
		senders = append(senders, send)
	}

	return func(ctx context.Context, n int) string { return senders[n%len(senders)](ctx, n) }, nil
}

func (d *deployment) newHTTPSender(w way) sender {
	transport := &http.Transport{MaxConnsPerHost: maxClientConnections, MaxIdleConnsPerHost: maxClientConnections}
	d.onClose(transport.CloseIdleConnections)
	notes := &contender{fields: appendNote, keys: w.keys, apiKey: d.bench.apiKey}

	return func(ctx context.Context, n int) string {
		return post(ctx, transport, "http://"+d.address(n)+"/v1/notes/"+w.name, notes.apiKey, notes.appendBody(nil, n))
	}
}

// post sends a request once, and returns the result of a sender.
func post(ctx context.Context, transport *http.Transport, url, apiKey string, body []byte) (refusal string) {
	return postFor(ctx, http.StatusCreated, transport, url, apiKey, body)
}

// postFor is like post, for a request whose success has this status.
func postFor(ctx context.Context, status int, transport *http.Transport, url, apiKey string, body []byte) (refusal string) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err.Error()
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+apiKey)

	response, err := transport.RoundTrip(request)
	if err != nil {
		return refusalOf(err)
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode == status {
		return refusalOf(err)
	}

	var answer struct{ Code, State string }
	_ = json.Unmarshal(text, &answer) // without a code, the status has to do
	return fmt.Sprint(response.StatusCode, " ", cmp.Or(answer.Code, answer.State))
}

func (d *deployment) newSQLSender(ctx context.Context, w way) (sender, error) {
	pool, err := pgxpool.New(ctx, fmt.Sprint(d.databaseURL, "&pool_max_conns=", d.bench.Connections))
	if err != nil {
		return nil, fmt.Errorf("connecting to the database: %w", err)
	}
	d.onClose(pool.Close)

	return func(ctx context.Context, n int) string {
		id := uuid.NewV7().String()
		key := fmt.Sprint("customer-", n%w.keys)
		body := fmt.Sprintf(`{"n":%d,"customer":%q,"text":"two of tea, one cup; ring twice"}`, n, key)

		_, err := pool.Exec(ctx, w.statement, id, key, n, d.name, body)
		return refusalOf(err)
	}, nil
}

func refusalOf(err error) string {
	var refused *pgconn.PgError
	switch {
	case err == nil:
		return ""
	case errors.As(err, &refused):
		return "SQLSTATE " + refused.Code
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	default:
		return "connection failed"
	}
}

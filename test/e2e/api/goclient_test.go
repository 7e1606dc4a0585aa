package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/client"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func newClient(e *servicetest.Env, url string, options ...client.Option) *client.Client {
	e.T.Helper()
	c, err := client.New(url, options...)
	if err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(c.CloseIdleConnections)
	return c
}

func orderOf(id, customer, reference string) client.TransactionRequest {
	payload := fmt.Sprintf(`{ "customer": %q, "currency": "EUR", "reference": %q, `+
		`"items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}] }`, customer, reference)
	return client.TransactionRequest{
		Kind:     "order.create",
		ID:       id,
		ShardKey: customer,
		Payload:  json.RawMessage(payload),
	}
}

func TestGoClient(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, file, "shop", "--scope", "submit,read,send")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()
	c := newClient(e, s.URL, client.WithKey(key))
	ctx := t.Context()

	first, err := c.Submit(ctx, orderOf("o/1", "acme", "PO-1"))
	committed := err == nil && first.State == client.StateCommitted && first.ID == "o/1"
	if !committed || first.Queue == nil || first.Replayed || first.CreatedAt.IsZero() {
		t.Fatalf("got %+v (%v), want it committed", first, err)
	}

	again, err := c.Submit(ctx, orderOf("o/1", "acme", "PO-1"))
	if err != nil || !again.Replayed || again.MessageID != first.MessageID {
		t.Errorf("the same again: got %+v (%v), want it replayed", again, err)
	}

	delivered, err := c.WaitDelivered(ctx, "o/1")
	if err != nil || delivered.Delivery != client.DeliveryDelivered ||
		!strings.Contains(string(delivered.Result), `"total_minor":900`) {
		t.Errorf("got %+v (%v), want it delivered", delivered, err)
	}

	await.Success(t, 30*time.Second, func() error { // consumers may see the message a moment after the broker's answer
		if messages := e.Visible()["o/1"]; len(messages) != 1 ||
			!strings.HasPrefix(string(messages[0].Body), `{ "customer"`) {
			return fmt.Errorf("got %v, want one message with the payload byte for byte", messages)
		}
		return nil
	})

	generated, err := c.Submit(ctx, orderOf("", "acme", "PO-2"))
	if err != nil || len(generated.ID) != 36 {
		t.Errorf("without an id: got %+v (%v), want a UUID", generated, err)
	}

	var problem *client.Problem
	_, err = c.Submit(ctx, orderOf("o/3", "acme", "PO-1"))
	rejected := errors.Is(err, client.CodeRejected) && errors.As(err, &problem)
	final := rejected && problem.Status == 422 && problem.Final
	namesConstraint := rejected && problem.Rejection != nil && problem.Rejection.Constraint != ""
	if !final || !namesConstraint || problem.TransactionID != "o/3" {
		t.Errorf("a reference again: got %v, want a final refusal that names the constraint", err)
	}

	if _, err := c.Submit(ctx, orderOf("o/1", "acme", "PO-9")); !errors.Is(err, client.CodeIdempotencyMismatch) {
		t.Errorf("another request with the id: got %v", err)
	}

	_, err = c.Get(ctx, "o/9")
	if !errors.Is(err, client.CodeNotFound) || !errors.As(err, &problem) || problem.RequestID == "" {
		t.Errorf("an id that nobody used: got %v", err)
	}

	_, err = c.Submit(ctx, client.TransactionRequest{Kind: "order.create", Payload: 1})
	if !errors.As(err, &problem) || len(problem.Errors) == 0 || problem.Errors[0].Pointer != "/shard_key" {
		t.Errorf("no shard key: got %v, want an error that names the field", err)
	}

	if _, err := c.Redeliver(ctx, "o/1"); !errors.Is(err, client.CodeForbidden) {
		t.Errorf("without the scope: got %v", err)
	}

	_, err = newClient(e, s.URL, client.WithKey("txsvc_wrong")).Get(ctx, "o/1")
	if !errors.Is(err, client.CodeUnauthenticated) || strings.Contains(err.Error(), "txsvc_wrong") {
		t.Errorf("a wrong key: got %v", err)
	}

	var listed []string
	for one, err := range c.List(ctx, client.Filter{
		Kind:         "order.create",
		State:        client.StateCommitted,
		Limit:        1,
		CreatedAfter: first.CreatedAt.Add(-time.Second),
	}) {
		if err != nil {
			t.Fatal(err)
		}
		listed = append(listed, one.ID)
	}
	if want := []string{generated.ID, first.ID}; !slices.Equal(listed, want) {
		t.Errorf("the list of orders: got %v, want %v", listed, want)
	}

	_, err = c.ListPage(ctx, client.Filter{}, "nobody-gave-this-out")
	if !errors.As(err, &problem) || len(problem.Errors) == 0 || problem.Errors[0].Pointer != "/cursor" {
		t.Errorf("a cursor of nobody: got %v, want an error that names it", err)
	}

	kinds, err := c.Kinds(ctx)
	listsAll := err == nil && len(kinds) == 3
	if !listsAll || kinds[0].Name != "order.create" || kinds[0].TimeoutMS == 0 {
		t.Errorf("kinds: got %v (%v)", kinds, err)
	}

	preview, err := c.Preview(ctx, client.RouteQuery{Kind: "order.create", ShardKey: "acme"})
	if err != nil || preview.Queue != *first.Queue || preview.Queues != servicetest.Queues {
		t.Errorf("preview: got %+v (%v), want the queue %v", preview, err, first.Queue)
	}

	receipt, err := c.Send(ctx, client.MessageRequest{
		Topic:    e.Topic,
		ShardKey: "acme",
		Batch:    []client.Message{{Body: 1}, {BodyBase64: []byte("x")}},
	})
	stored := err == nil && receipt.Status == client.StatusSendOK
	if !stored || len(receipt.MessageIDs) != 2 || receipt.Queue != *first.Queue {
		t.Errorf("messages: got %+v (%v), want both stored in the queue of the key", receipt, err)
	}

	if got := len(e.Committed()); got != 2 {
		t.Errorf("got %d committed orders, want 2", got)
	}
}

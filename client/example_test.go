package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/txsvc/txsvc/client"
)

// fakeService stands in for txsvc, so that the examples run everywhere.
func fakeService(steps ...step) (url string, stop func()) {
	n := 0
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n++
		steps[min(n, len(steps))-1](w, r)
	}))
	return s.URL, s.Close
}

func Example() {
	url, stop := fakeService(answer(http.StatusCreated,
		`{"id": "order-4711", "state": "committed", "delivery": "delivered", "queue": {"broker": "broker-a", "id": 1}}`))
	defer stop()

	c, err := client.New(url, client.WithKey("txsvc_key"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.CloseIdleConnections()

	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()

	order, err := c.Submit(ctx, client.TransactionRequest{
		Kind:     "order.create",
		ID:       "order-4711",
		ShardKey: "customer-7",
		Payload:  map[string]any{"customer": "customer-7", "currency": "EUR"},
	})
	if err != nil {
		fmt.Println(err)
		return
	}

	fmt.Println(order.ID, order.State, order.Delivery, order.Queue.Broker, order.Queue.ID)
	// Output: order-4711 committed delivered broker-a 1
}

// The error has the id that the client made, so you can try the same
// transaction again later.
func ExampleSubmitError() {
	url, stop := fakeService(problem(http.StatusServiceUnavailable, "broker_unavailable"))
	defer stop()

	c, err := client.New(url, client.WithRetry(client.Retry{Attempts: 2, Wait: time.Millisecond}))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.CloseIdleConnections()

	_, err = c.Submit(context.Background(), client.TransactionRequest{
		Kind:     "order.create",
		ShardKey: "customer-7",
		Payload:  struct{}{},
	})

	if failed, ok := errors.AsType[*client.SubmitError](err); ok {
		fmt.Println(failed.Attempts, failed.Unknown, len(failed.ID), errors.Is(err, client.CodeBrokerUnavailable))
	}
	// Output: 2 false 36 true
}

func ExampleClient_List() {
	url, stop := fakeService(
		answer(http.StatusOK, `{"items": [{"id": "order-3"}, {"id": "order-2"}], "next_cursor": "c"}`),
		answer(http.StatusOK, `{"items": [{"id": "order-1"}], "next_cursor": null}`))
	defer stop()

	c, err := client.New(url)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.CloseIdleConnections()

	yesterday := time.Now().AddDate(0, 0, -1)
	for t, err := range c.List(context.Background(), client.Filter{Kind: "order.create", CreatedAfter: yesterday}) {
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(t.ID)
	}
	// Output:
	// order-3
	// order-2
	// order-1
}

func ExampleClient_WaitDelivered() {
	url, stop := fakeService(transaction(http.StatusOK, "committed", "pending"),
		transaction(http.StatusOK, "committed", "delivered"))
	defer stop()

	c, err := client.New(url)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.CloseIdleConnections()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	t, err := c.WaitDelivered(ctx, "order-4711")
	fmt.Println(t.Delivery, err)
	// Output: delivered <nil>
}

func ExampleClient_Send() {
	url, stop := fakeService(answer(http.StatusCreated,
		`{"status": "SEND_OK", "queue": {"broker": "broker-a", "id": 3}}`))
	defer stop()

	c, err := client.New(url)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.CloseIdleConnections()

	receipt, err := c.Send(context.Background(), client.MessageRequest{
		Topic:    "orders",
		ShardKey: "customer-7",
		Message:  client.Message{Body: json.RawMessage(`{"note": "packed"}`), Tag: "packed"},
	})
	if err != nil {
		fmt.Println(err)
		return
	}

	fmt.Println(receipt.Status, receipt.Queue.ID)
	// Output: SEND_OK 3
}

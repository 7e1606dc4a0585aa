package transport

import (
	"bytes"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
)

// TestNamespace: the official clients send it in a header, and in field 1 of each
// Resource. Apache's proxy ignores both, so this server stands in for a provider's.
func TestNamespace(t *testing.T) {
	const resource = "\x0a\x05rmq-1\x12\x06orders"

	var requests atomic.Int32
	check := func(_ any, stream grpc.ServerStream) error {
		var request []byte
		err := stream.RecvMsg(&request)
		requests.Add(1)

		header := metadata.ValueFromIncomingContext(stream.Context(), "x-mq-namespace")
		if !slices.Equal(header, []string{"rmq-1"}) || !bytes.Contains(request, []byte(resource)) {
			t.Errorf("got the header %q and the request %q, want the namespace in both", header, request)
		}
		return err
	}

	socket, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.ForceServerCodec(codec{}), grpc.UnknownServiceHandler(check))
	go func() { _ = server.Serve(socket) }()
	defer server.Stop()

	conn, err := New(Config{Address: socket.Addr().String(), Namespace: "rmq-1", Dialer: new(net.Dialer)})
	if err != nil {
		t.Fatal(err)
	}
	client := wire.New(socket.Addr().String(), "rmq-1", conn)
	defer client.Close()

	// Both calls fail, because the server sends no answer.
	_, _ = client.Route(t.Context(), "orders")
	_, _ = client.Send(t.Context(), &wire.Message{Topic: "orders"})

	if got := requests.Load(); got < 2 {
		t.Errorf("got %d requests, want a route query and a send", got)
	}
}

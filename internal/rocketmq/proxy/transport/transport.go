// Package transport carries requests to a RocketMQ 5 proxy over gRPC. It is
// separate from package wire, so that programs without a proxy do not depend
// on gRPC.
package transport

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha1" //nolint:gosec // the protocol's signature
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
)

const (
	maxBackoff     = 2 * time.Second  // between attempts to connect; gRPC would wait up to 2 minutes
	connectTimeout = 20 * time.Second // the default of gRPC
)

// Config has the settings of a Conn. Address, ClientID and Dialer are required.
type Config struct {
	Address   string // host:port of the proxy's gRPC server
	ClientID  string
	Namespace string
	AccessKey string
	SecretKey string
	TLS       func() (*tls.Config, error) // called for each new connection; Conn sets ServerName; nil: no TLS
	Dialer    *net.Dialer
}

// connect opens a connection, with TLS where it is configured: gRPC itself
// would read the certificates only once.
func (c Config) connect(ctx context.Context, address string) (net.Conn, error) {
	conn, err := c.Dialer.DialContext(ctx, "tcp", address)
	if err != nil || c.TLS == nil {
		return conn, err
	}

	settings, err := c.TLS()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	settings.ServerName, _, _ = net.SplitHostPort(c.Address) // New has checked the address
	settings.NextProtos = []string{"h2"}

	secured := tls.Client(conn, settings)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	return secured, nil
}

// Conn is a connection to a proxy. It is safe for concurrent use.
type Conn struct {
	config Config
	conn   *grpc.ClientConn
}

// New returns a connection. It is opened when it is used first, and again
// whenever the connection is lost.
func New(c Config) (*Conn, error) {
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		return nil, fmt.Errorf("the proxy's address: %w", err)
	}

	pauses := backoff.DefaultConfig
	pauses.MaxDelay = maxBackoff
	options := []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: connectTimeout}),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableServiceConfig(),
		grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(codec{})),
		grpc.WithContextDialer(c.connect),
	}

	// With passthrough, the dialer looks the name up for each connection. The
	// resolver of gRPC does that once in 30 s at most.
	conn, err := grpc.NewClient("passthrough:///"+c.Address, options...)
	if err != nil {
		return nil, fmt.Errorf("the proxy's address: %w", err)
	}

	return &Conn{config: c, conn: conn}, nil
}

// Redial implements wire.Conn.
func (c *Conn) Redial() (wire.Conn, error) { return New(c.config) }

// Close ends the connection.
func (c *Conn) Close() error { return c.conn.Close() }

// Call implements wire.Conn.
func (c *Conn) Call(ctx context.Context, method string, request []byte) (answer []byte, err error) {
	var remote peer.Peer
	err = c.conn.Invoke(c.withSignature(ctx), method, request, &answer, grpc.Peer(&remote))
	switch {
	case err == nil:
		return answer, nil
	case remote.Addr == nil: // the request never got a connection
		return nil, fmt.Errorf("%w: %w", wire.ErrNotSent, err)
	default:
		return nil, fmt.Errorf("asking the proxy: %w", err)
	}
}

// maxStreamMessage is the size of the largest request that a proxy takes by
// default. A check-back has the whole message, so gRPC's own limit of 4 MiB
// would let one large message end the stream.
const maxStreamMessage = 130 << 20

// Open implements wire.Conn.
func (c *Conn) Open(ctx context.Context, method string) (wire.Stream, error) {
	both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	opened, err := c.conn.NewStream(c.withSignature(ctx), both, method, grpc.MaxCallRecvMsgSize(maxStreamMessage))
	if err != nil {
		return nil, fmt.Errorf("opening a stream to the proxy: %w", err)
	}

	return stream{opened}, nil
}

type stream struct{ grpc grpc.ClientStream }

// Send implements wire.Stream.
func (s stream) Send(request []byte) error { return s.grpc.SendMsg(request) }

// Receive implements wire.Stream.
func (s stream) Receive() (answer []byte, err error) {
	if err := s.grpc.RecvMsg(&answer); err != nil {
		return nil, fmt.Errorf("reading the proxy's stream: %w", err)
	}
	return answer, nil
}

// withSignature adds the headers that a proxy requires, and the signature of
// the access key.
func (c *Conn) withSignature(ctx context.Context) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx,
		"x-mq-client-id", c.config.ClientID,
		"x-mq-language", "GO",
		"x-mq-client-version", "5.0.0",
		"x-mq-protocol", "v2")
	if c.config.Namespace != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "x-mq-namespace", c.config.Namespace)
	}
	if c.config.AccessKey == "" {
		return ctx
	}

	now := time.Now().UTC().Format("20060102T150405Z")
	mac := hmac.New(sha1.New, []byte(c.config.SecretKey))
	mac.Write([]byte(now))

	authorization := "MQv2-HMAC-SHA1 Credential=" + c.config.AccessKey +
		", SignedHeaders=x-mq-date-time, Signature=" + hex.EncodeToString(mac.Sum(nil))
	return metadata.AppendToOutgoingContext(ctx, "x-mq-date-time", now, "authorization", authorization)
}

// codec hands messages to gRPC as they are.
type codec struct{}

// Marshal implements encoding.Codec.
func (codec) Marshal(v any) ([]byte, error) {
	message, ok := v.([]byte)
	if !ok {
		return nil, fmt.Errorf("%T are no bytes", v)
	}
	return message, nil
}

// Unmarshal implements encoding.Codec.
func (codec) Unmarshal(data []byte, v any) error {
	message, ok := v.(*[]byte)
	if !ok {
		return fmt.Errorf("%T is for no bytes", v)
	}

	*message = bytes.Clone(data) // gRPC uses the buffer again
	return nil
}

// Name implements encoding.Codec.
func (codec) Name() string { return "proto" }

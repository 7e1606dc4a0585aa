package server

import (
	"context"
	"log/slog"

	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/http/api"
	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/transport"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// Messaging is a connection to RocketMQ, through name servers or through a proxy.
type Messaging interface {
	txn.Broker
	delivery.Broker
	messages.Broker
	routing.Broker
	api.HalfMessages
	api.Consumers

	// Start connects. handle gets the check-backs.
	Start(ctx context.Context, topics []string, handle rocketmq.CheckbackHandler) error

	// Health returns how the brokers are doing.
	Health() *health.Board

	// Follow replaces the topics of Start.
	Follow(ctx context.Context, topics []string)

	Close(ctx context.Context) error
	Check(ctx context.Context, topics []string) []rocketmq.Check

	// ForeignBrokers returns the brokers that have none of the topics.
	ForeignBrokers() []string

	// Misconfigured returns why no request may be accepted, or nil.
	Misconfigured() error
}

// Proxied returns a client of the proxy that the settings name.
func (c Cluster) Proxied(log *slog.Logger) (*proxy.Client, error) {
	timing := txn.DefaultTiming()
	conn, err := transport.New(transport.Config{
		Address:   c.Proxy,
		ClientID:  "txsvc@" + remoting.UniqKey(),
		Namespace: c.Namespace,
		AccessKey: c.AccessKey,
		SecretKey: string(c.SecretKey),
		TLS:       c.TLS(),
		Dialer:    remoting.NewDialer(timing.ConnectTimeout, timing.ArrivalTimeout),
	})
	if err != nil {
		return nil, err
	}

	return proxy.New(wire.New(c.Proxy, c.Namespace, conn), timing, log), nil
}

// open returns a client of the name servers or of the proxy, as configured.
func (b Broker) open(log *slog.Logger) (Messaging, error) {
	if b.Proxy == "" {
		return rocketmq.New(b.ClientConfig(log))
	}
	return b.Proxied(log)
}

// adaptToClient sets up a generation for its type of client. Behind a proxy,
// deliveries cannot look messages up, and requests are checked against the
// proxy's limits before they commit.
func (g *generation) adaptToClient(flowConfig *flow.Config, ports *delivery.Ports) {
	switch mq := g.connection.Messaging.(type) {
	case *rocketmq.Client:
		g.registry.MustRegister(newBrokerMetrics(mq))
		ports.Broker = mq
		ports.Index = mq
		ports.Logs = mq
		ports.Consumers = mq
	case *proxy.Client:
		ports.Broker = mq
		ports.Proxy = mq
		ports.Receipts = g.store
		flowConfig.Refusals = mq.Refusals
	}
}

// checkTopicTypes returns an error if the proxy says that a topic's type cannot
// honour the configuration. A proxy that does not answer is no error.
func (g *generation) checkTopicTypes(ctx context.Context) error {
	if g.Proxy == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, g.timing.ReplyTimeout)
	defer cancel()

	return g.plan.Routes(g.timing).CheckTypes(ctx, g.mq)
}

package app

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/transport"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
)

// messaging is a connection to RocketMQ, through name servers or through a proxy.
type messaging interface {
	txn.Broker
	delivery.Broker
	messages.Broker
	routing.Broker
	http.HalfMessages
	// Start connects. handle gets the check-backs, if the connection supports half messages.
	Start(ctx context.Context, topics []string, handle rocketmq.CheckbackHandler) error
	Close(ctx context.Context) error
	Check(ctx context.Context, topics []string) []rocketmq.Check
	// Misconfigured returns why no request may be accepted, or nil.
	Misconfigured() error
}

// proxied returns a client of the proxy that the settings name.
func (c cluster) proxied(log *slog.Logger) (*rocketmq.Proxied, error) {
	timing := txn.DefaultTiming()
	conn, err := transport.New(transport.Config{
		Address: c.Proxy, ClientID: "txsvc@" + remoting.UniqKey(), AccessKey: c.AccessKey, SecretKey: string(c.SecretKey), TLS: c.tls(),
		Dialer: remoting.NewDialer(timing.DialWithin, timing.ArriveWithin),
	})
	if err != nil {
		return nil, err
	}
	return rocketmq.NewProxied(proxy.New(c.Proxy, conn), timing, log), nil
}

// open connects to name servers or to a proxy, as configured. Behind a proxy, deliveries cannot look messages up, kinds use the
// outbox instead of half messages, and requests are checked against the proxy's limits before they commit.
func (b broker) open(kinds []*txn.Kind, flow *txn.Config, ports *delivery.Ports, registry prometheus.Registerer, log *slog.Logger) (messaging, error) {
	if b.Proxy == "" {
		mq, err := rocketmq.New(b.config(log))
		if err != nil {
			return nil, err
		}
		registry.MustRegister(newBrokerMetrics(mq))
		ports.Broker, ports.Probes, ports.Copies = mq, mq, mq
		return mq, nil
	}
	mq, err := b.proxied(log)
	if err != nil {
		return nil, err
	}
	for _, kind := range kinds {
		kind.Via, kind.Fallback = txn.ViaOutbox, txn.FallbackReject
	}
	for i := range ports.Topics {
		ports.Topics[i].Declared.Proxied = true
	}
	ports.Broker, flow.Refusals = mq, mq.Refusals
	return mq, nil
}

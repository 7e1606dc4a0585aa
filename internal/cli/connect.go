package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

// errNeedsNameservers is the error of commands that must read from brokers
// directly, when TXSVC_PROXY is set.
var errNeedsNameservers = errors.New("TXSVC_PROXY: this command reads directly from brokers, " +
	"so it needs TXSVC_NAMESERVERS instead of a proxy")

// topicReader looks up the queues of topics, through name servers or a RocketMQ
// proxy.
type topicReader interface {
	Queues(ctx context.Context, topic string) ([]txn.Queue, error)
	TopicType(topic string) txn.TopicType
	JavaQueues(ctx context.Context, topic string) (txn.JavaQueues, error)
	Topic(ctx context.Context, topic string) (txn.TopicLayout, error)
}

// withTopics calls do with a connection that knows the topics' queues.
func withTopics(
	ctx context.Context, c server.Cluster, dir, group string, log *slog.Logger, do func(topicReader) error,
) error {
	if c.Proxy == "" {
		return withClient(ctx, c, dir, group, log, func(mq *rocketmq.Client) error { return do(mq) })
	}

	if err := c.Check(); err != nil {
		return err
	}

	mq, err := c.Proxied(log)
	if err != nil {
		return err
	}
	defer func() { _ = mq.Close(ctx) }()

	return do(mq)
}

// withClient calls do with a connected client. The group must differ from the
// service's, so that the client gets no check-backs. dir is the directory in
// which the command looked for a txsvc dev.
func withClient(
	ctx context.Context, c server.Cluster, dir, group string, log *slog.Logger, do func(*rocketmq.Client) error,
) error {
	if err := c.Check(); err != nil {
		return fmt.Errorf("%w; no txsvc dev runs in %s", err, dir)
	}
	if c.Proxy != "" {
		return errNeedsNameservers
	}

	b := server.Broker{Cluster: c, Producer: server.Producer{Group: group}}
	mq, err := rocketmq.New(b.ClientConfig(log))
	if err != nil {
		return err
	}
	defer disconnect(ctx, mq)

	startCtx, cancel := context.WithTimeout(ctx, server.StartTimeout)
	err = mq.Start(startCtx, nil, nil)
	cancel()
	if err != nil {
		return err
	}

	return do(mq)
}

// disconnect closes a command's client. It lets the client unregister even if a
// signal has ended ctx.
func disconnect(ctx context.Context, mq *rocketmq.Client) {
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()

	_ = mq.Close(closeCtx)
}

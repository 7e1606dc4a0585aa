package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/util/repeats"
)

type tailCommand struct {
	Topic     string `arg:"" help:"The topic."`
	FromStart bool   `help:"Start with the oldest message of each queue, instead of showing only new messages. All queues are read at the same time."`
	UntilEnd  bool   `help:"Print the messages that the topic has now, and exit. Implies --from-start."`
	Count     int    `short:"n" help:"Stop after this number of messages; 0: no limit."`
	Dir       string `default:".txsvc" help:"Directory of a running txsvc dev, used if no name servers are set."`
	server.Cluster
	server.Logging
}

// Run prints messages until a signal comes, or --count or --until-end stops it.
func (c *tailCommand) Run(ctx context.Context, out output) error {
	if err := (devSettings{cluster: &c.Cluster}).fill(ctx, out, c.Dir); err != nil {
		return err
	}

	if c.LogLevel == "info" {
		c.LogLevel = "warn" // keep the terminal quiet
	}

	log := slog.New(repeats.New(out.logger(c.Logging, out.stderr).Handler())) // all queues fail together
	return withClient(ctx, c.Cluster, c.Dir, "txsvc-tail", log, func(mq *rocketmq.Client) error {
		return c.print(ctx, mq, out)
	})
}

func (c *tailCommand) print(ctx context.Context, mq *rocketmq.Client, out output) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	printed := 0
	handle := func(m rocketmq.TailedMessage) error {
		write := printMessage
		if out.json {
			write = printMessageJSON
		}
		if err := write(out.stdout, m); err != nil {
			return err
		}

		printed++
		if printed == c.Count {
			stop()
		}
		return nil
	}

	if c.UntilEnd {
		return mq.ReadAll(ctx, c.Topic, handle)
	}
	return mq.Tail(ctx, c.Topic, c.FromStart, handle)
}

func printMessage(w io.Writer, m rocketmq.TailedMessage) error {
	_, err := fmt.Fprintf(w, "%s  %s  offset %d  shard_key %s  id %s  tag %s  %s\n",
		m.StoredAt.UTC().Format("15:04:05.000"), printable(m.Message.Queue.String()), m.Offset,
		orDash(m.Message.ShardKey), orDash(m.Message.TxID), orDash(m.Message.Tag), printable(m.Message.Body))
	return err
}

func printMessageJSON(w io.Writer, m rocketmq.TailedMessage) error {
	line := map[string]any{
		"stored_at":  m.StoredAt.UTC(),
		"broker":     m.Message.Queue.Broker,
		"queue":      m.Message.Queue.ID,
		"offset":     m.Offset,
		"shard_key":  m.Message.ShardKey,
		"id":         m.Message.TxID,
		"kind":       m.Message.Kind,
		"tag":        m.Message.Tag,
		"keys":       m.Message.Keys,
		"properties": m.Properties,
		"message_id": m.Message.UniqKey,
		"body":       string(m.Message.Body),
	}
	return writeJSON(w, line)
}

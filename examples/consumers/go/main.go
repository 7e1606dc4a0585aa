// Command go is the consumer of docs/consumers.md. It handles each message
// once, and the messages of a key in order.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	rlog.SetLogLevel("error") // the library's warnings contain message bodies
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()

	c, err := consume(db, strings.Split(os.Getenv("TXSVC_NAMESERVERS"), ","))
	if err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}

	<-ctx.Done()
	return c.Shutdown()
}

func consume(db *pgxpool.Pool, nameservers []string) (rocketmq.PushConsumer, error) {
	const group = "shop-go"
	c, err := rocketmq.NewPushConsumer(
		consumer.WithGroupName(group),
		consumer.WithNameServer(nameservers),
		consumer.WithConsumerOrder(true),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithSuspendCurrentQueueTimeMillis(time.Second),
	)
	if err != nil {
		return nil, err
	}

	handle := func(ctx context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		m := batch[0] // a batch has one message by default
		err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			var first bool
			err := tx.QueryRow(ctx, "select txsvc_inbox.first_time($1, $2, $3)", group, m.Topic, m.MsgId).Scan(&first)
			if err != nil || !first {
				return err
			}

			_, err = tx.Exec(ctx, "insert into handled (shard_key, body) values ($1, $2)", m.GetShardingKey(), m.Body)
			return err
		})
		if err != nil {
			log.Print(err)
			return consumer.SuspendCurrentQueueAMoment, nil // the queue waits, and this message comes again
		}
		return consumer.ConsumeSuccess, nil
	}
	return c, c.Subscribe("orders", consumer.MessageSelector{}, handle)
}

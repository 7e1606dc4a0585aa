// Command go is the consumer of docs/consumers.md. It handles each message
// once, and the messages of a key in order.
package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"slices"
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

// Each environment has its own topic and group.
var (
	topic = cmp.Or(os.Getenv("ROCKETMQ_TOPIC"), "orders")
	group = cmp.Or(os.Getenv("ROCKETMQ_GROUP"), "shop-go")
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

	nameservers, err := resolve(os.Getenv("TXSVC_NAMESERVERS"))
	if err != nil {
		return err
	}

	c, err := consume(db, nameservers)
	if err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}

	<-ctx.Done()
	return c.Shutdown()
}

// resolve looks up a list of host:port, because the client accepts only IP addresses.
func resolve(list string) (addresses []string, err error) {
	for name := range strings.SplitSeq(list, ",") {
		address, err := net.ResolveTCPAddr("tcp", name)
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, address.String())
	}

	return addresses, nil
}

func consume(db *pgxpool.Pool, nameservers []string) (rocketmq.PushConsumer, error) {
	c, err := rocketmq.NewPushConsumer(
		consumer.WithGroupName(group),
		consumer.WithNameServer(nameservers),
		consumer.WithCredentials(primitive.Credentials{ // empty without access control
			AccessKey: os.Getenv("ROCKETMQ_ACCESS_KEY"),
			SecretKey: os.Getenv("ROCKETMQ_SECRET_KEY"),
		}),
		consumer.WithConsumerOrder(true),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithSuspendCurrentQueueTimeMillis(time.Second),
	)
	if err != nil {
		return nil, err
	}

	handle := func(ctx context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range batch {
			if err := once(ctx, db, m); err != nil {
				log.Print(err)
				return consumer.SuspendCurrentQueueAMoment, nil // the queue waits, and this message comes again
			}
		}
		return consumer.ConsumeSuccess, nil
	}
	return c, c.Subscribe(topic, consumer.MessageSelector{}, handle)
}

// once does the work unless the message is a repeat. BeginFunc rolls back after
// an error or a panic, and fails if the work has ignored an error of the database.
func once(ctx context.Context, db *pgxpool.Pool, m *primitive.MessageExt) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var isNew bool
		err := tx.QueryRow(ctx, "select txsvc_inbox.is_new($1, $2, $3, $4)", group, m.Topic, m.MsgId, digest(m)).Scan(&isNew)
		if err != nil || !isNew {
			return err
		}

		return work(ctx, tx, m)
	})
}

// work is the place for your code.
func work(ctx context.Context, tx pgx.Tx, m *primitive.MessageExt) error {
	_, err := tx.Exec(ctx, "insert into handled (shard_key, body) values ($1, $2)", m.GetShardingKey(), m.Body)
	return err
}

// digest tells apart the messages of other producers, whose ids can collide. It
// is empty if txsvc has made the id.
func digest(m *primitive.MessageExt) string {
	if m.GetProperty("TX_ID") != "" && m.GetProperty("__transactionId__") == m.MsgId {
		return ""
	}

	keys := strings.Fields(m.GetKeys())
	slices.Sort(keys)
	labels := m.GetTags() + "\n" + strings.Join(slices.Compact(keys), " ") + "\n"

	return fmt.Sprintf("%x", sha256.Sum256(append([]byte(labels), m.Body...)))
}

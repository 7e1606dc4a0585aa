// Command consumer-inbox consumes orders, each once, in the order of their keys.
//
// RocketMQ delivers each message at least once: a consumer that dies between
// its COMMIT and its acknowledgement gets the message again. So the consumer
// stores the message's id in the same database transaction as its own
// changes. Inbox implements this pattern, and Orders is an example of a
// consumer that uses it.
//
// Usage: consumer-inbox NAMESERVERS TOPIC GROUP DATABASE-URL [retry]
package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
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
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 4 {
		return errors.New("usage: consumer-inbox NAMESERVERS TOPIC GROUP DATABASE-URL [retry]")
	}
	nameservers := strings.Split(args[0], ",")
	topic := args[1]
	group := args[2]

	pool, err := pgxpool.New(ctx, args[3])
	if err != nil {
		return err
	}
	defer pool.Close()

	inbox := &Inbox{DB: pool, Group: group, Handle: bookOrder}
	if len(args) > 4 {
		n, err := inbox.Retry(ctx)
		fmt.Printf("%d messages were dealt with\n", n)
		return err
	}

	rlog.SetLogLevel("error") // the library's warnings contain message bodies
	c, err := rocketmq.NewPushConsumer(
		consumer.WithGroupName(group),
		consumer.WithInstance(instance()),
		consumer.WithNsResolver(primitive.NewPassthroughResolver(nameservers)),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerOrder(true), // one message of a queue at a time, and so one of a key
		consumer.WithSuspendCurrentQueueTimeMillis(time.Second),
	)
	if err != nil {
		return err
	}

	receive := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range messages {
			message := Message{TxID: m.GetProperty("TX_ID"), ShardKey: m.GetShardingKey(), Body: m.Body}
			if err := inbox.Receive(ctx, m.Topic, m.MsgId, digest(m), message); err != nil {
				log.Printf("%s is tried again: %v", m.MsgId, err)
				return consumer.SuspendCurrentQueueAMoment, nil
			}
		}
		return consumer.ConsumeSuccess, nil
	}
	if err := c.Subscribe(topic, consumer.MessageSelector{}, receive); err != nil {
		return err
	}

	if err := c.Start(); err != nil {
		return err
	}

	<-ctx.Done()
	return c.Shutdown()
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

// instance names this consumer among the ones of its group on this host. Keep
// the name across restarts: the broker reserves a dead consumer's queues for a
// minute, but returns them at once to a consumer with the same name.
func instance() string { return cmp.Or(os.Getenv("INSTANCE"), "0") }

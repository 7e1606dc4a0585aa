// Command push runs a push consumer of rocketmq-client-go until its standard input
// ends, and prints each message. It takes a group, a name server, and topics.
package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func run(group, nameserver string, topics []string) error {
	rlog.SetLogLevel("fatal")

	// One goroutine handles the messages of each topic in their order.
	c, err := consumer.NewPushConsumer(
		consumer.WithGroupName(group),
		consumer.WithNameServer([]string{nameserver}),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumeGoroutineNums(1),
	)
	if err != nil {
		return err
	}

	for _, topic := range topics {
		if err := c.Subscribe(topic, consumer.MessageSelector{}, printMessages); err != nil {
			return err
		}
	}
	if err := c.Start(); err != nil {
		return err
	}

	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func printMessages(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	for _, m := range batch {
		id := cmp.Or(m.GetProperty("TX_ID"), m.MsgId)
		fmt.Printf("%s\t%s:%d\t%s\t%s\t%s\n",
			m.Topic, m.Queue.BrokerName, m.Queue.QueueId, id, m.MsgId, m.GetProperty("origin"))
	}

	return consumer.ConsumeSuccess, nil
}

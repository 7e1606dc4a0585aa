package faults

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// One group also reads a topic whose messages have the TX_IDs of orders, and are
// no copies of them. The inbox must let each through, once. Nobody repairs that
// topic, so only the messages that reach the group count.

const (
	sameIDsTopic    = "same-ids"
	sameIDsSource   = "faults-half"
	sameIDsInterval = 500 * time.Millisecond

	// Two functions derive messages from an order, and copy its headers, as
	// Spring Cloud Stream does.
	originInvoice = "invoice"
	originParcel  = "parcel"
	// The service behind the proxy is a second installation.
	originSecond = "second installation"
)

// startSameIDs follows the orders that the group gets, and sends messages with
// the ids of some.
func (w *world) startSameIDs(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)

	var sender sync.WaitGroup
	sender.Go(func() {
		used := make(map[string]bool)
		for read := 0; pause.For(ctx, sameIDsInterval); {
			deliveries := w.consumers.MessagesFrom(groupUp, read)
			read += len(deliveries)

			for _, m := range deliveries {
				if m.Topic == sameIDsSource && m.ID != m.MessageID && !used[m.ID] {
					used[m.ID] = true
					w.sendWithID(ctx, m.ID)
					break
				}
			}
		}
	})

	w.atClose(func() {
		cancel()
		sender.Wait()
	})
}

// sendWithID sends a message of each origin. It ignores errors, which faults cause.
func (w *world) sendWithID(ctx context.Context, id string) {
	for _, origin := range []string{originInvoice, originParcel} {
		w.sendAsOther(ctx, sameIDsTopic, remoting.Properties{
			{Name: propTxID, Value: id},
			{Name: consumers.PropOrigin, Value: origin},
		})
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	_, _ = w.proxiedDB.Exec(ctx, `SELECT txsvc.publish($1, $2, '{}'::json, id => $2, properties => $3)`,
		sameIDsTopic, id, map[string]string{consumers.PropOrigin: originSecond})
}

package rocketmq

import (
	"context"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// GivenUpCursor is a reader's position among the half messages that one broker has
// given up. The zero value is their beginning.
type GivenUpCursor struct {
	connection uint64 // offsets are valid only in one incarnation of the broker
	offset     int64
}

// ReadGivenUp calls take for each half message of the producer group that the
// broker has given up after transactionCheckMax check-backs, from the cursor
// on. take also gets the time at which the half message was sent. The cursor
// stays before the first message for which take returns false, so that the next
// call repeats it.
func (c *Client) ReadGivenUp(
	ctx context.Context, broker string, cursor *GivenUpCursor, take func(m txn.Message, sent time.Time) bool,
) error {
	const action = "reading the half messages that the broker has given up"

	if connection, _ := c.remote.Connection(broker); connection != cursor.connection {
		*cursor = GivenUpCursor{connection: connection}
	}

	end, err := c.remote.Reader().MaxOffset(ctx, broker, givenUpTopic, 0)
	if err != nil {
		return QueryError(err, action)
	}

	allTaken := true
	for from := cursor.offset; from < end; {
		result, err := c.remote.Reader().Pull(ctx, broker, recoveryGroup, givenUpTopic, 0, from, heldBatchSize, 0)
		if err != nil || result.NextOffset <= from {
			return QueryError(err, action)
		}

		for i := range result.Messages {
			half := &result.Messages[i]
			if !c.ownsHalf(half) {
				continue
			}
			if !take(fromStoredHalf(broker, half), time.UnixMilli(half.BornAt)) {
				allTaken = false
			}
		}

		from = result.NextOffset
		if allTaken {
			cursor.offset = from
		}
	}

	return nil
}

// ownsHalf reports whether a half message belongs to a transaction of the
// producer group. Probes do not.
func (c *Client) ownsHalf(m *remoting.Message) bool {
	return m.Properties.Get(remoting.PropGroup) == c.group && m.Properties.Get(PropTxKind) != txn.ProbeKind
}

// fromStoredHalf returns a half message from one of the broker's own topics, with
// its original topic and queue.
func fromStoredHalf(broker string, half *remoting.Message) txn.Message {
	m := fromStoredMessage(broker, half)
	m.Topic = half.Properties.Get(remoting.PropRealTopic)
	m.Properties = userProperties(half.Properties)
	m.Queue.ID, _ = strconv.Atoi(half.Properties.Get(remoting.PropRealQueue))

	return m
}

package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads what brokers have in their logs; see repair.Logs.

// Connection identifies the present connection to the broker, or is 0. A broker
// does not restart during a connection.
func (ix *Index) Connection(broker string) uint64 { return ix.remote.ConnectionID(broker) }

// Incarnation asks the broker to describe itself. The result is zero if the broker
// refuses that.
func (ix *Index) Incarnation(ctx context.Context, broker string) (txn.Incarnation, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeTimeout)
	defer cancel()

	askedAt := time.Now()
	info, err := ix.remote.Admin().RuntimeInfo(ctx, broker)
	connected, _ := ix.remote.ConnectedSince(broker)
	starting := time.Since(connected) < ix.timing.ConnectTimeout && !remoting.IsCode(err, remoting.CodeNoPermission)
	if err != nil && (starting || !refusesInfo(err)) {
		return txn.Incarnation{}, QueryError(err, "asking when the broker started")
	}

	now, err := brokerTime(info)
	if err != nil {
		return txn.Incarnation{}, nil //nolint:nilerr // the broker refuses to describe itself
	}

	number := func(name string) int64 {
		n, _ := strconv.ParseInt(info[name], 10, 64) // 0 if it is missing
		return n
	}

	incarnation := txn.Incarnation{
		Started:    time.UnixMilli(number("bootTimestamp")),
		Trimmed:    number("commitLogMinOffset") > 0,
		ClockAhead: now.Sub(askedAt.Add(time.Since(askedAt) / 2)),
	}

	oldest := time.UnixMilli(number("earliestMessageTimeStamp"))
	switch {
	case number("commitLogMaxOffset") <= max(0, number("commitLogMinOffset")):
		// The log is empty.
	case oldest.After(now.Add(txn.ClockSkew)) || oldest.Before(time.Unix(0, 0)):
		// Some stores read this time at the wrong place.
		incarnation.Oldest = time.Unix(0, 0)
	default:
		incarnation.Oldest = oldest
	}

	return incarnation, nil
}

// refusesInfo reports whether the broker will not give its runtime information
// later either. In its first second, a broker has no sample of its statistics
// yet, and fails with NoSuchElementException (StoreStatsService.getPutTps).
func refusesInfo(err error) bool {
	answer, refused := errors.AsType[*remoting.BrokerError](err)
	return refused && answer.Code != remoting.CodeSystemBusy &&
		!strings.Contains(answer.Remark, "NoSuchElementException")
}

// Offset returns the offset of the queue's first message that was stored at
// this time or later, or else the end of the queue. The zero time asks for the
// end.
func (ix *Index) Offset(ctx context.Context, topic string, q txn.Queue, at time.Time) (offset int64, err error) {
	reader := ix.remote.Reader()
	if at.IsZero() {
		offset, err = reader.MaxOffset(ctx, q.Broker, topic, q.ID)
		return offset, readError(err)
	}

	offset, err = reader.SearchOffset(ctx, q.Broker, topic, q.ID, at)
	if err != nil {
		return 0, readError(err)
	}

	// Older brokers return the nearest message. The pull also shows whether the
	// queue exists and can be read.
	pulled, err := reader.Pull(ctx, q.Broker, recoveryGroup, topic, q.ID, offset, 1, 0)
	if errors.Is(err, remoting.ErrMessage) {
		return offset, nil
	}

	if len(pulled.Messages) > 0 && pulled.Messages[0].StoredAt < at.UnixMilli() {
		offset++
	}

	return min(max(offset, pulled.MinOffset), pulled.MaxOffset), readError(err)
}

// readError returns an error with txn.ReasonNoQueue if the broker does not have
// the topic, and with txn.ReasonWithheld if it does not let the service read the
// queue.
func readError(err error) error {
	answer, _ := errors.AsType[*remoting.BrokerError](err)
	switch {
	case remoting.IsCode(err, remoting.CodeTopicNotExist):
		return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonNoQueue, Cause: err}
	case cannotRead(err):
		return &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonWithheld,
			Answer:  describeAnswer(answer),
			Cause:   err,
		}
	}
	return QueryError(err, "reading a queue")
}

// Read calls visit with each message from one offset up to another, in no
// particular order.
func (ix *Index) Read(ctx context.Context, topic string, q txn.Queue, from, to int64, visit func(txn.Queued)) error {
	for ; from < to; from += searchPartSize {
		found, err := ix.pull(ctx, queueKey{topic, q}, span{from, min(from+searchPartSize, to)})
		if err != nil {
			return readError(err)
		}

		for _, m := range found {
			visit(m)
		}
	}

	return nil
}

// pull returns all messages in a part of a queue.
func (ix *Index) pull(ctx context.Context, key queueKey, part span) (all []txn.Queued, err error) {
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	step := max((part.to-part.from+maxConcurrentPulls-1)/maxConcurrentPulls, recoveryBatchSize)

	for from := part.from; from < part.to; from += step {
		g.Go(func() error {
			found, err := ix.pullRange(ctx, key, span{from, min(from+step, part.to)})

			mu.Lock()
			defer mu.Unlock()
			all = append(all, found...)
			return err
		})
	}

	err = g.Wait()
	return all, err
}

// pullRange skips entries that point to no message of the queue. A broker can
// keep such entries when it has lost the end of its log.
func (ix *Index) pullRange(ctx context.Context, key queueKey, part span) (found []txn.Queued, err error) {
	reader := ix.remote.Reader()
	for next := part.from; next < part.to; {
		result, err := reader.Pull(ctx, key.queue.Broker, recoveryGroup, key.topic, key.queue.ID, next,
			recoveryBatchSize, 0)
		if errors.Is(err, remoting.ErrMessage) {
			result.NextOffset = next + int64(len(result.Messages)) + 1
			err = nil
		}
		if err != nil {
			return nil, err
		}

		for i := range result.Messages {
			if m := &result.Messages[i]; m.Topic == key.topic && next <= m.QueueOffset && m.QueueOffset < part.to {
				found = append(found, ix.toQueued(m))
			}
		}

		if result.NextOffset <= next {
			return nil, fmt.Errorf("reading queue %s of topic %s: the broker returns no message at offset %d of %d",
				key.queue, key.topic, next, part.to)
		}
		next = result.NextOffset
	}

	return found, nil
}

func (ix *Index) toQueued(m *remoting.Message) txn.Queued {
	if m.Torn {
		return txn.Queued{UniqKey: m.UniqKey(), Torn: true, Offset: m.QueueOffset, At: time.UnixMilli(m.StoredAt)}
	}

	id := m.Properties.Get(PropTxID)

	return txn.Queued{
		UniqKey: m.UniqKey(),
		TxID:    id,
		Kind:    m.Properties.Get(PropTxKind),
		Own:     id != "" && m.Properties.Get(remoting.PropGroup) == ix.serviceGroup,
		Offset:  m.QueueOffset,
		At:      time.UnixMilli(m.StoredAt),
	}
}

// AllQueues returns the topic's queues, even if they are closed for reading or
// writing. Without an answer from a name server, it uses the last known route.
func (ix *Index) AllQueues(ctx context.Context, topic string) ([]txn.Queue, error) {
	known := ix.remote.KnownRoute(topic)
	if known != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, ix.timing.RefreshTimeout)
		defer cancel()
	}

	route, err := ix.remote.RefreshRoute(ctx, topic)
	switch {
	case err == nil:
	case known != nil:
		route = known
	case remoting.IsCode(err, remoting.CodeTopicNotExist):
		return nil, nil
	default:
		return nil, routeError(topic, err)
	}

	var queues []txn.Queue
	for _, share := range route.Queues {
		queues = AppendQueues(queues, share.Broker, share.Read)
	}

	return queues, nil
}

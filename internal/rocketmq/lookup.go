package rocketmq

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// indexResult is the result of a search for one message in a broker's index.
type indexResult struct {
	offsets  []int64   // of the whole copies in the queue, sorted
	torn     int       // copies that lack properties
	loggedAt time.Time // of the newest whole copy in the log; zero: none was found
	garbled  bool      // the index is damaged, so it may hide copies
}

// findInIndex finds the copies of a message that were stored since a time.
//
// The index alone does not prove that a message is visible. It outlives a
// deleted topic, and a broker with DLedger can have a message in its log that
// its queue lacks. So findInIndex reads each copy from the queue, too.
func (ix *Index) findInIndex(
	ctx context.Context, topic string, q txn.Queue, uniqKey string, since time.Time,
) (indexResult, error) {
	indexed, err := ix.remote.Reader().QueryByUniqKey(ctx, q.Broker, topic, uniqKey, since, time.Time{})
	if remoting.IsGarbled(err) {
		return indexResult{garbled: true}, nil
	}
	if err != nil {
		return indexResult{}, err
	}

	var found indexResult
	for i := range indexed {
		m := &indexed[i]
		if int(m.QueueID) != q.ID { // the message has left a removed queue, or somebody has sent it again
			continue
		}
		if m.Torn {
			found.torn++
			continue
		}

		if at := time.UnixMilli(m.StoredAt); at.After(found.loggedAt) {
			found.loggedAt = at
		}

		queued, err := ix.isQueued(ctx, q, m)
		if err != nil {
			return indexResult{}, err
		}
		if queued && !slices.Contains(found.offsets, m.QueueOffset) {
			found.offsets = append(found.offsets, m.QueueOffset)
		}
	}
	slices.Sort(found.offsets)

	return found, nil
}

// isQueued reports whether the queue has the indexed message at its offset. It
// trusts the index if the queue cannot be read.
func (ix *Index) isQueued(ctx context.Context, q txn.Queue, m *remoting.Message) (bool, error) {
	pulled, err := ix.remote.Reader().Pull(ctx, q.Broker, recoveryGroup, m.Topic, q.ID, m.QueueOffset, 1, 0)
	switch {
	case remoting.IsGarbled(err):
		return false, nil
	case cannotRead(err):
		return true, nil
	case err != nil:
		return false, err
	}

	return len(pulled.Messages) > 0 && pulled.Messages[0].UniqKey() == m.UniqKey(), nil
}

// Locate looks a message up in the broker's index; see repair.Logs.
func (ix *Index) Locate(ctx context.Context, topic string, q txn.Queue, uniqKey string) (txn.Located, error) {
	found, err := ix.findInIndex(ctx, topic, q, uniqKey, time.Time{})
	if err != nil && !cannotRead(err) {
		return txn.Located{}, QueryError(err, "looking for a message in the index")
	}

	return txn.Located{InQueue: len(found.offsets) > 0, LoggedAt: found.loggedAt}, nil
}

// CommittedHalves returns when each half message was sent whose whole commit the
// index shows with m's UNIQ_KEY in m's queue; see delivery.Index.
func (ix *Index) CommittedHalves(ctx context.Context, m txn.Message) (sentAt []time.Time, err error) {
	indexed, err := ix.remote.Reader().QueryByUniqKey(ctx, m.Queue.Broker, m.Topic, m.UniqKey, time.Time{}, time.Time{})
	if err != nil {
		return nil, QueryError(err, "looking for committed half messages in the index")
	}

	for _, found := range indexed {
		if int(found.QueueID) == m.Queue.ID && !found.Torn && found.Properties.Get(remoting.PropPrepared) != "" {
			sentAt = append(sentAt, time.UnixMilli(found.BornAt))
		}
	}

	return sentAt, nil
}

// Attempts returns the half messages of all attempts with a transaction's id; see
// delivery.Index.
func (ix *Index) Attempts(ctx context.Context, id string) (halves []txn.Message, err error) {
	for _, broker := range ix.Brokers() {
		indexed, err := ix.remote.Reader().QueryByKey(ctx, broker, ix.halfTopicOf(broker), id)
		if err != nil {
			return nil, QueryError(err, "looking for the half messages of a transaction in the index")
		}
		if len(indexed) >= remoting.MaxByKey { // the broker may have left some out
			return nil, nil
		}

		for i := range indexed {
			half := &indexed[i]
			isPassedOn := half.Properties.Get(propMaxOffset) != ""
			if half.Properties.Get(PropTxID) == id && !isPassedOn {
				halves = append(halves, fromStoredHalf(broker, half))
			}
		}
	}

	return halves, nil
}

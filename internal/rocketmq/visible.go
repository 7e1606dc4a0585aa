package rocketmq

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Index finds out whether messages are visible. It asks the broker's index, and
// reads the queue where that index has gaps.
type Index struct {
	*cluster
	serviceGroup string   // the producer group of the service's messages
	nameservers  []string // for the commands that operators get

	halfTopics sync.Map // by broker: the topic in which the service last found its half messages
	startTimes startTimes
	searches   searches
}

// halfTopicOf returns the topic in which the service last found half messages
// of this broker.
func (ix *Index) halfTopicOf(broker string) string {
	if topic, ok := ix.halfTopics.Load(broker); ok {
		return topic.(string) //nolint:forcetypeassert // only strings are stored
	}
	return remoting.HalfTopic
}

// findHalfCopies returns the copies of a half message that the broker's index
// knows. If there are none, it looks at the message at the commit-log offset,
// which shows the topic of the half messages: the broker may use another one
// since its last restart.
func (ix *Index) findHalfCopies(ctx context.Context, h txn.Half, since time.Time) ([]remoting.Message, error) {
	broker := h.Broker
	uniqKey := h.UniqKey
	topic := ix.halfTopicOf(broker)

	found, err := ix.remote.Reader().QueryByUniqKey(ctx, broker, topic, uniqKey, since, time.Time{})
	if err != nil || len(found) > 0 {
		return found, err
	}

	m, err := ix.remote.Reader().ViewHalf(ctx, broker, topic, h.Topic, h.CommitLogOffset)
	if errors.Is(err, remoting.ErrNoMessage) {
		return nil, nil
	}
	if err != nil || m.UniqKey() != uniqKey || m.Topic == topic {
		return nil, err
	}

	ix.halfTopics.Store(broker, m.Topic)
	return ix.remote.Reader().QueryByUniqKey(ctx, broker, m.Topic, uniqKey, since, time.Time{})
}

// Reach reports how far the broker has processed a half message; see
// delivery.Index. If the index lacks the message, Reach compares its offset
// with the end of the queue of half messages. That end excludes messages that
// are only in the commit log.
func (ix *Index) Reach(ctx context.Context, h txn.Half) (txn.Reach, error) {
	found, err := ix.findHalfCopies(ctx, h, time.Time{})
	if len(found) > 0 {
		return txn.ReachIndex, nil
	}

	end := int64(0)
	if err == nil {
		end, err = ix.remote.Reader().MaxOffset(ctx, h.Broker, ix.halfTopicOf(h.Broker), 0)
	}

	switch {
	case remoting.IsCode(err, remoting.CodeNoPermission):
		return txn.ReachNothing, &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonWithheld, Cause: err}
	case err != nil:
		return txn.ReachNothing, QueryError(err, "checking whether the half message has reached its queue and the index")
	case end > h.QueueOffset:
		return txn.ReachQueue, nil
	default:
		return txn.ReachNothing, nil
	}
}

// Visible counts the visible copies of a message; see delivery.Index.
//
// The index may have a hole after a crash: the broker deletes the index file
// that it was writing, and indexes again only from the commit-log file in which
// its recovery begins (IndexService.load, CommitLog.recoverAbnormally,
// messageIndexSafe). So Visible also reads the part of the queue from before
// the broker's start, or the whole queue if the index may not work.
func (ix *Index) Visible(
	ctx context.Context, m txn.Message, first int64, since time.Time, indexed bool,
) (txn.Copies, error) {
	copies, err := ix.countVisible(ctx, m, first, since, indexed)
	if txn.ReasonOf(err) == txn.ReasonSearching {
		return txn.Copies{}, err
	}
	return copies, QueryError(err, "checking whether the message is visible")
}

func (ix *Index) countVisible(
	ctx context.Context, m txn.Message, first int64, since time.Time, indexed bool,
) (txn.Copies, error) {
	found, err := ix.findInIndex(ctx, m.Topic, m.Queue, m.UniqKey, since)
	inIndex := txn.Copies{Whole: len(found.offsets), Torn: found.torn}
	if err != nil || inIndex.Whole > 0 {
		return inIndex, err
	}

	indexed = indexed && !found.garbled
	if indexed {
		complete, err := ix.indexIsComplete(ctx, m, first, since)
		if err != nil || complete {
			return inIndex, err
		}
	}

	copies, err := ix.countInQueue(ctx, m, since, indexed)
	if cannotRead(err) {
		ix.log.WarnContext(ctx,
			"failed to search the queue for a message that the index may lack; a duplicate is possible",
			"id", m.TxID, "message_id", m.UniqKey, "group", recoveryGroup, "error", err)
		return inIndex, nil
	}

	copies.Torn = max(copies.Torn, inIndex.Torn) // both may have found the same copy
	return copies, err
}

// cannotRead reports whether the queue cannot be read: it is gone or damaged, or the
// consumer group or its permission is missing.
func cannotRead(err error) bool {
	answer, ok := errors.AsType[*remoting.BrokerError](err)
	if ok && strings.Contains(answer.Remark, "is illegal") { // the queue's id, before 5.3
		return true
	}

	// After a crash, a broker can take the zeros in a queue's new file for an entry.
	if ok && strings.Contains(answer.Remark, "IndexOutOfBoundsException") {
		return true
	}

	return ok && slices.Contains([]int{
		remoting.CodeNoPermission, remoting.CodeNoSubscriptionGroup, remoting.CodeTopicNotExist,
		remoting.CodeInvalidParameter,
	}, answer.Code)
}

// indexIsComplete reports whether the index certainly has no hole where the
// message could be. That is so if the broker has been connected from before the
// time since, or if the index has the original half message. The argument first
// is the commit-log offset of that half message, or negative if there is none
// to check.
func (ix *Index) indexIsComplete(ctx context.Context, m txn.Message, first int64, since time.Time) (bool, error) {
	if at, ok := ix.remote.ConnectedSince(m.Queue.Broker); ok && at.Before(since) {
		return true, nil
	}

	if first < 0 {
		return false, nil
	}

	original := txn.Half{UniqKey: m.UniqKey, Broker: m.Queue.Broker, Topic: m.Topic, CommitLogOffset: first}
	copies, err := ix.findHalfCopies(ctx, original, since)
	if remoting.IsGarbled(err) {
		return false, nil
	}

	return slices.ContainsFunc(copies, func(h remoting.Message) bool { return h.CommitLogOffset == first }), err
}

package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads the messages that consumer groups have given up. An orderly consumer
// sends such a message to any broker, so each search asks all of them.

// deadLetterBatchSize is the most that a broker returns for one pull by default.
const deadLetterBatchSize = 32

// DeadLetterGroups implements deadletters.Brokers.
func (ix *Index) DeadLetterGroups(ctx context.Context) (groups, brokers []string, err error) {
	groups, err = ix.remote.Reader().GroupsWithDeadLetters(ctx)
	if err == nil {
		brokers, err = ix.remote.Masters(ctx)
	}

	switch {
	case err != nil:
		return nil, nil, errors.New("the name servers do not list their topics and brokers")
	case len(brokers) == 0:
		return nil, nil, errors.New("the name servers list no broker")
	}

	return groups, brokers, nil
}

// SubscribedTopics implements deadletters.Brokers.
func (ix *Index) SubscribedTopics(ctx context.Context, q deadletters.Queue) ([]string, error) {
	topics, err := ix.remote.Reader().TopicsOfGroup(ctx, q.Broker, q.Group)
	return topics, deadLettersError(q, err)
}

// DeadLetterBounds implements deadletters.Brokers.
func (ix *Index) DeadLetterBounds(ctx context.Context, q deadletters.Queue) (deadletters.Bounds, error) {
	queues, err := ix.remote.Reader().TopicStats(ctx, q.Broker, remoting.DeadLetterPrefix+q.Group)
	if len(queues) == 0 {
		return deadletters.Bounds{}, deadLettersError(q, err)
	}

	// A broker uses only queue 0, even if an operator has given the topic more.
	used := slices.MaxFunc(queues, func(a, b remoting.QueueStats) int { return cmp.Compare(a.End, b.End) })
	return deadletters.Bounds{First: used.First, End: used.End, LastAt: time.UnixMilli(used.LastStoredAt)}, nil
}

// ReadDeadLetters implements deadletters.Brokers.
func (ix *Index) ReadDeadLetters(
	ctx context.Context, q deadletters.Queue, offset int64,
) (letters []deadletters.Letter, next int64, err error) {
	pulled, err := ix.pullDeadLetters(ctx, q, offset, deadLetterBatchSize)
	if err != nil {
		return nil, 0, deadLettersError(q, err)
	}

	for i := range pulled.Messages {
		letters = append(letters, toDeadLetter(q, &pulled.Messages[i]))
	}

	return letters, pulled.NextOffset, nil
}

// DeadLetterBody implements deadletters.Brokers.
func (ix *Index) DeadLetterBody(ctx context.Context, l *deadletters.Letter) ([]byte, error) {
	pulled, err := ix.pullDeadLetters(ctx, l.Queue, l.Offset, 1)
	if m := findLetter(pulled.Messages, l); m != nil {
		return m.Body, nil
	}

	return nil, deadLettersError(l.Queue, err)
}

func (ix *Index) pullDeadLetters(
	ctx context.Context, q deadletters.Queue, offset int64, limit int,
) (remoting.PullResult, error) {
	return ix.remote.Reader().Pull(ctx, q.Broker, recoveryGroup, remoting.DeadLetterPrefix+q.Group, 0, offset, limit, 0)
}

// findLetter returns the message of the letter, or nil. After a loss, another message
// can have its offset.
func findLetter(messages []remoting.Message, l *deadletters.Letter) *remoting.Message {
	for i := range messages {
		if messages[i].QueueOffset == l.Offset && messages[i].StoredAt == l.DeadAt.UnixMilli() {
			return &messages[i]
		}
	}
	return nil
}

func toDeadLetter(q deadletters.Queue, m *remoting.Message) deadletters.Letter {
	message := fromStoredMessage(q.Broker, m)
	topic, wasPopped := originalTopic(q.Group, m)

	// A proxy gives a message up when it pops it once too often, without delivering it.
	tries := int(m.ReconsumeTimes)
	if wasPopped {
		tries--
	}

	return deadletters.Letter{
		Queue:       q,
		Offset:      m.QueueOffset,
		DeadAt:      time.UnixMilli(m.StoredAt),
		Topic:       topic,
		MessageID:   deadLetterID(m),
		Transaction: message.TxID,
		Kind:        message.Kind,
		Tag:         message.Tag,
		Keys:        message.Keys,
		Tries:       max(1, tries),
	}
}

// deadLetterID returns the id that consumers have seen. If the producer has set none,
// that is the broker's id of the original.
func deadLetterID(m *remoting.Message) string {
	return cmp.Or(m.UniqKey(), m.Properties.Get("ORIGIN_MESSAGE_ID"), m.OffsetMsgID())
}

// originalTopic returns the topic to which a dead letter was published, and whether it
// has come through the retry topic of consumers that pop.
func originalTopic(group string, m *remoting.Message) (topic string, wasPopped bool) {
	topic = m.Properties.Get(remoting.PropRetryTopic)
	for _, separator := range []string{"_", "+"} {
		if original, ok := strings.CutPrefix(topic, remoting.RetryPrefix+group+separator); ok {
			return original, true
		}
	}

	return topic, false
}

// deadLettersError returns an error whose text users may see.
func deadLettersError(q deadletters.Queue, err error) error {
	switch {
	case err == nil:
		return nil
	case remoting.IsCode(err, remoting.CodeNoPermission) && !remoting.IsForbidden(err):
		return errors.New("broker " + q.Broker + " does not permit reading a dead-letter topic: " +
			"allow it with mqadmin updateTopicPerm -p 6")
	default:
		return errors.New(describeReadError(q.Broker, "the dead letters of a group", err))
	}
}

// findGivenUp returns the value of txn.Consumption.GaveUp. A dead letter keeps the id
// of its message.
func (ix *Index) findGivenUp(ctx context.Context, groups []txn.GroupOffset, uniqKey string) map[string]bool {
	withTopic, brokers, err := ix.DeadLetterGroups(ctx)
	if err != nil {
		return nil
	}

	gaveUp := make(map[string]bool, len(groups))
	for _, g := range groups {
		if !slices.Contains(withTopic, g.Group) {
			gaveUp[g.Group] = false
			continue
		}

		isFound, err := ix.isDeadLetter(ctx, brokers, g.Group, uniqKey)
		if isFound || err == nil {
			gaveUp[g.Group] = isFound
		}
	}

	return gaveUp
}

// isDeadLetter reports whether a broker has the message among the group's dead letters.
func (ix *Index) isDeadLetter(ctx context.Context, brokers []string, group, uniqKey string) (bool, error) {
	isFound := make([]bool, len(brokers))

	var queries errgroup.Group
	for i, broker := range brokers {
		queries.Go(func() error {
			found, err := ix.remote.Reader().QueryByUniqKey(
				ctx, broker, remoting.DeadLetterPrefix+group, uniqKey, time.Time{}, time.Time{})
			isFound[i] = len(found) > 0
			return err
		})
	}
	err := queries.Wait()

	return slices.Contains(isFound, true), err
}

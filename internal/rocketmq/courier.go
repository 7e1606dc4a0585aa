package rocketmq

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// This file hands dead letters to their group. Each kind of consumer needs another way:
//
//   - Push consumers that pull, as those of Java and Go, read the topic %RETRY%GROUP.
//   - Consumers that pop, as those of gRPC, read the topic %RETRY%GROUP_TOPIC. They do
//     so by default also if the broker names new retry topics %RETRY%GROUP+TOPIC.
//   - Ordered consumers that pop read no retry topic. Their group is moved back to the
//     original message.

const (
	// maxRewindAge is the age of the oldest message to which a group is moved back. It
	// stays well below the 14 days in which the inbox knows the repeats.
	maxRewindAge = 7 * 24 * time.Hour

	// versionResetsByDefault is V5_2_0, the first version whose default settings let a
	// reset reach consumers that pop.
	versionResetsByDefault = 453
)

// courier implements deadletters.Courier.
type courier struct {
	*Index
	deadletters.Queue
	deadletters.CourierOptions

	pulled    []remoting.Message      // the last pull, which has the next letters, too
	consumers map[string]consumerKind // by topic
	rewinds   map[topicQueue]*rewind
}

// consumerKind is what a broker knows about the consumers of a group. Unless they have
// run in the last minutes, it knows neither that they pull nor that they pop.
type consumerKind struct {
	pulls, pops bool
	isOrdered   bool // if they pop, they do so in order
	isShared    bool // if they pop, their retry topic is also that of a group GROUP_TOPIC that pulls
}

type topicQueue struct {
	topic string
	id    int
}

// rewind is the move of a group in one queue.
type rewind struct {
	from, to int64
	letters  int64 // the dead letters between the two offsets
}

// NewCourier implements deadletters.Brokers.
func (ix *Index) NewCourier(q deadletters.Queue, options deadletters.CourierOptions) deadletters.Courier {
	return &courier{
		Index:          ix,
		Queue:          q,
		CourierOptions: options,
		consumers:      make(map[string]consumerKind),
		rewinds:        make(map[topicQueue]*rewind),
	}
}

// Hand implements deadletters.Courier.
func (c *courier) Hand(ctx context.Context, l *deadletters.Letter) error {
	m, err := c.find(ctx, l)
	if err != nil {
		return err
	}

	consumers, err := c.findConsumers(ctx, l.Topic)
	if err != nil {
		return c.describe(err, "Get on group "+c.Group)
	}

	// A stopped group shows its kind only by the way that its letter has taken.
	if !consumers.pulls && !consumers.pops {
		_, consumers.pops = originalTopic(c.Group, m)
		wasRetried := m.ReconsumeTimes > 1 || m.Properties.Get(remoting.PropRealTopic) == remoting.RetryPrefix+c.Group
		consumers.pulls = wasRetried && !consumers.pops
	}

	switch {
	case !consumers.pulls && consumers.isOrdered:
		return c.rewindTo(ctx, l, m)
	case !consumers.pulls && consumers.pops && consumers.isShared:
		return letterError("the group %s_%s would get the replay too, because it reads the same retry topic "+
			"as the gRPC consumers of %[1]s in the topic %[2]s", c.Group, l.Topic)
	case c.DryRun:
		return nil
	case !consumers.pulls && consumers.pops:
		// For a send, the broker takes all of the topic's name for a group's.
		group := c.Group + "_" + l.Topic
		err := c.remote.Sender().SendRetry(ctx, c.Broker, group, m, replayedProperties(m))
		if remoting.IsCode(err, remoting.CodeNoSubscriptionGroup) {
			return fmt.Errorf("broker %s takes a replay for gRPC consumers only if the group %s exists: "+
				"create it with mqadmin updateSubGroup", c.Broker, group)
		}
		return c.describe(err, "Sub on group "+group)
	default:
		properties := append(replayedProperties(m), remoting.Property{Name: remoting.PropRetryTopic, Value: l.Topic})
		err := c.remote.Sender().SendBack(ctx, c.Broker, recoveryGroup, c.Group, m, properties)
		return c.describe(err, "Sub on group "+c.Group)
	}
}

// find returns the broker's message of a letter.
func (c *courier) find(ctx context.Context, l *deadletters.Letter) (*remoting.Message, error) {
	if m := findLetter(c.pulled, l); m != nil {
		return m, nil
	}

	pulled, err := c.pullDeadLetters(ctx, c.Queue, l.Offset, deadLetterBatchSize)
	if err != nil {
		return nil, c.describe(err, "Sub on topic "+remoting.DeadLetterPrefix+c.Group)
	}
	c.pulled = pulled.Messages

	m := findLetter(c.pulled, l)
	if m == nil {
		return nil, letterError("broker %s has deleted or lost the dead letter %s", c.Broker, l.MessageID)
	}
	return m, nil
}

func (c *courier) findConsumers(ctx context.Context, topic string) (kind consumerKind, err error) {
	if known, ok := c.consumers[topic]; ok {
		return known, nil
	}

	if version := c.remote.BrokerVersion(c.Broker); version != 0 && version < remoting.VersionTimer {
		return consumerKind{pulls: true}, nil // only RocketMQ 5 lets consumers pop
	}

	for _, suffix := range []string{"", "_" + topic, "+" + topic} {
		reads, err := c.remote.Reader().IsSubscribed(ctx, c.Broker, c.Group, remoting.RetryPrefix+c.Group+suffix)
		if err != nil && !isDenial(err) {
			return kind, err
		}
		kind.pulls = kind.pulls || reads && suffix == ""
		kind.pops = kind.pops || reads && suffix != ""
	}

	kind.isOrdered, err = c.remote.Reader().IsOrderedGroup(ctx, c.Broker, c.Group)
	if err != nil {
		return kind, err
	}

	if !kind.pulls && !kind.isOrdered {
		kind.isShared, err = c.readsOwnRetries(ctx, c.Group+"_"+topic)
		if err != nil && !isDenial(err) {
			return kind, err
		}
	}

	c.consumers[topic] = kind
	return kind, nil
}

// readsOwnRetries reports whether the group reads the topic %RETRY%GROUP, or has done so.
func (c *courier) readsOwnRetries(ctx context.Context, group string) (bool, error) {
	topics, err := c.remote.Reader().TopicsOfGroup(ctx, c.Broker, group)
	if hasOffset := slices.Contains(topics, remoting.RetryPrefix+group); hasOffset || err != nil {
		return hasOffset, err
	}

	return c.remote.Reader().IsSubscribed(ctx, c.Broker, group, remoting.RetryPrefix+group)
}

// routingProperties would make a broker hold the copy back or send it elsewhere, or
// describe an earlier delivery.
var routingProperties = []string{
	remoting.PropPrepared, remoting.PropDelay, remoting.PropRealTopic, remoting.PropRealQueue,
	remoting.PropRetryTopic, "RECONSUME_TIME", "MAX_RECONSUME_TIMES", "MIN_OFFSET", "MAX_OFFSET",
	"CONSUME_START_TIME", "1ST_POP_TIME", "ORIGIN_GROUP", "WAIT", "DUP_INFO", "__CRC32#", remoting.PropUniqKey,
}

// replayedProperties returns the properties of a letter's copy.
func replayedProperties(m *remoting.Message) remoting.Properties {
	kept := slices.DeleteFunc(slices.Clone(m.Properties), func(p remoting.Property) bool {
		return slices.Contains(routingProperties, p.Name) || strings.HasPrefix(p.Name, "TIMER_") ||
			strings.HasPrefix(p.Name, "POP_CK") || strings.HasPrefix(p.Name, "INNER_")
	})

	return append(kept, remoting.Property{Name: remoting.PropUniqKey, Value: deadLetterID(m)})
}

// rewindTo makes sure that the group reads the letter's original message again.
func (c *courier) rewindTo(ctx context.Context, l *deadletters.Letter, m *remoting.Message) error {
	const why = "an ordered group behind a proxy gets a dead letter only by reading its queue again"
	switch {
	case !c.MayRewind:
		return errors.New(why + ", which needs a key without a tenant and without limits to kinds")
	case c.remote.BrokerVersion(c.Broker) < versionResetsByDefault:
		return errors.New(why + ", which needs RocketMQ 5.2 or newer")
	}

	original, err := c.findOriginal(ctx, l, m)
	if err != nil {
		return err
	}
	storedAt := time.UnixMilli(original.StoredAt)
	if time.Since(storedAt) > maxRewindAge {
		return letterError("%s, and message %s is too old for that: the inbox may have forgotten the later messages",
			why, l.MessageID)
	}

	q := topicQueue{l.Topic, int(original.QueueID)}
	offset := original.QueueOffset
	move := c.rewinds[q]
	if move == nil || offset < move.to {
		current, err := c.moveBack(ctx, q, offset, storedAt)
		if err != nil {
			return c.describe(err, "Update on group "+c.Group+" and topic "+l.Topic)
		}

		if move == nil {
			move = &rewind{from: current}
			c.rewinds[q] = move
		}
		move.to = offset
	}

	if offset < move.from {
		move.letters++
	}
	return nil
}

// findOriginal returns the message in the topic from which the letter m was made.
func (c *courier) findOriginal(
	ctx context.Context, l *deadletters.Letter, m *remoting.Message,
) (original *remoting.Message, err error) {
	found, err := c.remote.Reader().QueryByUniqKey(ctx, c.Broker, l.Topic, m.UniqKey(), time.Time{}, time.Time{})
	if err != nil {
		return nil, c.describe(err, "Get on topic "+l.Topic)
	}

	// Other producers' messages can share an id. Of equal copies, the last one costs the
	// fewest repeats.
	for i := range found {
		isEqual := found[i].CommitLogOffset < m.CommitLogOffset && bytes.Equal(found[i].Body, m.Body)
		if isEqual && (original == nil || found[i].CommitLogOffset > original.CommitLogOffset) {
			original = &found[i]
		}
	}
	if original == nil {
		return nil, letterError("an ordered group behind a proxy reads a dead letter from its topic, "+
			"and broker %s no longer has message %s there", c.Broker, l.MessageID)
	}

	return original, nil
}

// moveBack never moves the group forward. It returns where the group was.
func (c *courier) moveBack(ctx context.Context, q topicQueue, offset int64, storedAt time.Time) (int64, error) {
	current, err := c.remote.Reader().ConsumerOffset(ctx, c.Broker, c.Group, q.topic, q.id)
	if err != nil || current < offset || c.DryRun {
		return current, err
	}

	return current, c.remote.Admin().ResetConsumerOffset(ctx, c.Broker, c.Group, q.topic, q.id, offset, storedAt)
}

// Repeats implements deadletters.Courier.
func (c *courier) Repeats() (n int64) {
	for _, move := range c.rewinds {
		n += max(0, move.from-move.to-move.letters)
	}
	return n
}

// courierError has a text for users, and one of the kinds of package deadletters.
type courierError struct {
	text string
	kind error
}

func (e *courierError) Error() string { return e.text }
func (e *courierError) Unwrap() error { return e.kind }

func letterError(format string, args ...any) error {
	return &courierError{fmt.Sprintf(format, args...), deadletters.ErrLetter}
}

// describe turns the error of a request that needs the right into one for users.
func (c *courier) describe(err error, right string) error {
	answer, answered := errors.AsType[*remoting.BrokerError](err)
	switch {
	case err == nil:
		return nil
	case !answered:
		return &courierError{"broker " + c.Broker + " does not answer", deadletters.ErrTransient}
	case remoting.IsForbidden(err):
		return fmt.Errorf("the service's user lacks the right %s at broker %s", right, c.Broker)
	}

	refusal := &courierError{text: "broker " + c.Broker + " refuses the replay: " + describeAnswer(answer)}
	switch answer.Code {
	case remoting.CodeMessageIllegal, remoting.CodeQueryNotFound:
		refusal.kind = deadletters.ErrLetter
	case remoting.CodeSystemBusy, remoting.CodeSystemError, remoting.CodeFlowControl, remoting.CodeGoAway:
		refusal.kind = deadletters.ErrTransient // before 5.3, a busy broker answers CodeSystemError
	}

	return refusal
}

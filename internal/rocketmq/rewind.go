package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Rewind sets a consumer group's offset in the queue of a truncation; see
// repair.Consumers.
func (ix *Index) Rewind(ctx context.Context, t *txn.Truncation, group string, offset int64) (refusal string, err error) {
	q := t.Queue
	if !ix.resetsOnServer(q.Broker) {
		return "brokers before RocketMQ 5.1 cannot reset the offset of one queue", nil
	}

	return refusalOf(ix.remote.Admin().ResetConsumerOffset(ctx, q.Broker, group, t.Topic, q.ID, offset, t.Time))
}

// StoreOffset sets the offset at which a consumer group starts; see
// repair.Consumers.
func (ix *Index) StoreOffset(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	q := t.Queue
	err := ix.remote.Admin().UpdateConsumerOffset(ctx, q.Broker, group, t.Topic, q.ID, offset)
	if errors.Is(err, remoting.ErrResetWaits) {
		return "", txn.ErrResetWaits
	}

	return refusalOf(err)
}

// refusalOf tells a broker's refusal to move a group from an error that a retry
// may avoid.
func refusalOf(err error) (string, error) {
	if !isDenial(err) {
		return "", QueryError(err, "resetting a consumer group's offset")
	}

	answer, _ := errors.AsType[*remoting.BrokerError](err)
	switch {
	case answer.Code != remoting.CodeNoPermission:
		return "the broker refuses the reset: " + describeAnswer(answer), nil
	case strings.Contains(answer.Remark, "AclException"): // access control 1.0
		return "the service's user lacks the right SUB on the group or the topic", nil
	default:
		return "the service's user lacks the right Update on the group or the topic", nil
	}
}

func (ix *Index) resetsOnServer(broker string) bool {
	return ix.remote.BrokerVersion(broker) >= remoting.VersionServerReset
}

// RewindCommand returns the shell command with which an operator does what
// Rewind does.
func (ix *Index) RewindCommand(ctx context.Context, t *txn.Truncation, group string, offset int64) string {
	command := fmt.Sprintf("sh mqadmin resetOffsetByTime -n %s -g %s -t %s",
		shellWord(strings.Join(ix.nameservers, ";")), shellWord(cmp.Or(group, "GROUP")), shellWord(t.Topic))

	if !ix.resetsOnServer(t.Queue.Broker) {
		return fmt.Sprintf("%s -s %d -f false", command, t.Time.UnixMilli())
	}

	for _, broker := range ix.remote.Status().Brokers {
		if broker.Name == t.Queue.Broker && offset > 0 { // mqadmin ignores -o 0
			return fmt.Sprintf("%s -s %d -b %s -q %d -o %d",
				command, t.Time.UnixMilli(), shellWord(broker.Addr), t.Queue.ID, offset)
		}
	}

	// A time moves the group in all queues, and also forward, because RocketMQ 5
	// ignores -f. So the time must not pass a message that the group has yet to read.
	since, err := ix.oldestUnread(ctx, t, group, offset)
	command = fmt.Sprintf("%s -s %d", command, since.UnixMilli())
	if err != nil {
		command += " # moves all queues, so let the group catch up first"
	}

	return command
}

// oldestUnread returns when the oldest message of the topic was stored that the group
// has to read after a move to the offset, or else the time of the truncation. After
// an error, the result covers only some queues.
func (ix *Index) oldestUnread(ctx context.Context, t *txn.Truncation, group string, offset int64) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, ix.timing.CallTimeout)
	defer cancel()

	oldest := t.Time
	queues, failures := ix.AllQueues(ctx, t.Topic)
	for _, q := range queues {
		var err error
		next := offset
		if q != t.Queue {
			next, err = ix.remote.Reader().ConsumerOffset(ctx, q.Broker, group, t.Topic, q.ID)
		}

		var storedAt time.Time
		if err == nil {
			storedAt, err = ix.storedAt(ctx, t.Topic, q, next)
		}
		if !storedAt.IsZero() && storedAt.Before(oldest) {
			oldest = storedAt
		}
		failures = errors.Join(failures, err)
	}

	return oldest, failures
}

// storedAt returns when the first message from the offset on was stored, or zero if
// there is none.
func (ix *Index) storedAt(ctx context.Context, topic string, q txn.Queue, offset int64) (time.Time, error) {
	pulled, err := ix.remote.Reader().Pull(ctx, q.Broker, recoveryGroup, topic, q.ID, offset, 1, 0)
	if err == nil && offset < pulled.MinOffset { // the message has expired
		pulled, err = ix.remote.Reader().Pull(ctx, q.Broker, recoveryGroup, topic, q.ID, pulled.MinOffset, 1, 0)
	}
	if len(pulled.Messages) == 0 {
		return time.Time{}, err
	}

	return time.UnixMilli(pulled.Messages[0].StoredAt), nil
}

var plainWord = regexp.MustCompile(`^[\w.:%-]+$`)

// shellWord quotes text for a POSIX shell. Names of groups and topics may
// contain a pipe.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}

	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

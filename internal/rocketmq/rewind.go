package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Rewind sets a consumer group's offset in the queue of a cut; see
// repair.Consumers.
func (ix *Index) Rewind(ctx context.Context, cut *txn.Cut, group string, offset int64) (refusal string, err error) {
	q := cut.Queue
	if !ix.resetsOnServer(q.Broker) {
		return "brokers before RocketMQ 5.1 cannot reset the offset of one queue", nil
	}

	return refusalOf(ix.remote.Admin().ResetConsumerOffset(ctx, q.Broker, group, cut.Topic, q.ID, offset, cut.Time))
}

// StoreOffset sets the offset at which a consumer group starts; see
// repair.Consumers.
func (ix *Index) StoreOffset(ctx context.Context, cut *txn.Cut, group string, offset int64) (string, error) {
	q := cut.Queue
	err := ix.remote.Admin().UpdateConsumerOffset(ctx, q.Broker, group, cut.Topic, q.ID, offset)
	if errors.Is(err, remoting.ErrResetWaits) {
		return "", txn.ErrResetWaits
	}

	return refusalOf(err)
}

// refusalOf tells a broker's refusal to move a group from an error that a retry
// may avoid.
func refusalOf(err error) (string, error) {
	if !isDenial(err) {
		return "", queryError(err, "resetting a consumer group's offset")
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
func (ix *Index) RewindCommand(cut *txn.Cut, group string, offset int64) string {
	command := fmt.Sprintf("sh mqadmin resetOffsetByTime -n %s -g %s -t %s",
		shellWord(strings.Join(ix.nameservers, ";")), shellWord(cmp.Or(group, "GROUP")), shellWord(cut.Topic))

	if !ix.resetsOnServer(cut.Queue.Broker) {
		return fmt.Sprintf("%s -s %d -f false", command, cut.Time.UnixMilli())
	}

	// RocketMQ 5 ignores -f, so a time could move the group forward in other
	// queues. mqadmin also ignores -o 0; all queues then start over.
	command += " -s 0"
	for _, broker := range ix.remote.Status().Brokers {
		if broker.Name == cut.Queue.Broker && offset > 0 {
			command += fmt.Sprintf(" -b %s -q %d -o %d", shellWord(broker.Addr), cut.Queue.ID, offset)
		}
	}

	return command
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

package rocketmq

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/survey"
	"github.com/txsvc/txsvc/internal/txn"
)

// Surveyor implements survey.Brokers. It changes nothing at the brokers.
type Surveyor struct {
	remote  *remoting.Client
	timeout time.Duration // for one call
}

// Surveyor returns the Surveyor that uses the connections of this client.
func (c *Client) Surveyor() Surveyor {
	return Surveyor{remote: c.remote, timeout: c.timing.ReplyTimeout}
}

// Hosts implements survey.Brokers.
func (s Surveyor) Hosts(topic string) (brokers []string, unseen string) {
	route := s.remote.KnownRoute(topic)
	switch {
	case route == nil || len(route.Queues)+len(route.Absent) == 0:
		return nil, "no name server lists the brokers of topic " + topic
	case route.Static: // brokers compare a group's logical offsets with the ends of their physical queues
		return nil, "brokers do not sum up the offsets of the static topic " + topic
	case len(route.Absent) > 0:
		unseen = "broker " + route.Absent[0] + " has no master"
	}

	for _, share := range route.Queues {
		brokers = append(brokers, share.Broker)
	}

	return brokers, unseen
}

// Groups implements survey.Brokers.
func (s Surveyor) Groups(ctx context.Context, broker, topic string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	groups, err := s.remote.Reader().Groups(ctx, broker, topic)
	return slices.DeleteFunc(groups, isToolGroup), surveyError(broker, "the groups of topic "+topic, err)
}

// isToolGroup reports whether the service, a broker or mqadmin reads as this group.
func isToolGroup(group string) bool {
	return group == recoveryGroup || group == "TOOLS_CONSUMER" || strings.HasPrefix(group, "CID_RMQ_SYS_")
}

// Members implements survey.Brokers.
func (s Surveyor) Members(ctx context.Context, broker, group string) (survey.Members, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	state, err := s.remote.Reader().GroupState(ctx, broker, group)
	members := survey.Members{Count: len(state.Clients), Broadcasting: state.Broadcasting, Topics: state.Topics}

	return members, surveyError(broker, "the offsets of group "+group, err)
}

// Positions implements survey.Brokers.
func (s Surveyor) Positions(ctx context.Context, broker, group, topic string) ([]survey.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	queues, err := s.remote.Reader().Positions(ctx, broker, group, topic)

	positions := make([]survey.Position, len(queues))
	for i, q := range queues {
		positions[i] = survey.Position{Topic: q.Topic, Queue: q.Queue, Offset: q.Offset, End: q.End}
		if q.LastReadAt > 0 {
			positions[i].LastReadAt = time.UnixMilli(q.LastReadAt)
		}
	}

	return positions, surveyError(broker, "the offsets of group "+group, err)
}

// RetryPositions implements survey.Brokers. Brokers leave such a topic out of a group's
// positions. It reads only topics with one queue, which is the default for retries.
func (s Surveyor) RetryPositions(ctx context.Context, broker, group, topic string) ([]survey.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	what := "the retries of group " + group
	queues, err := s.remote.Reader().TopicStats(ctx, broker, topic)
	if len(queues) != 1 || queues[0].First >= queues[0].End {
		return nil, surveyError(broker, what, err)
	}

	// %RETRY%GROUP_TOPIC can also be the retry topic of a group GROUP_TOPIC.
	p := survey.Position{Topic: topic, Offset: queues[0].First, End: queues[0].End}
	for _, reader := range slices.Compact([]string{group, strings.TrimPrefix(topic, remoting.RetryPrefix)}) {
		offset, err := s.remote.Reader().ConsumerOffset(ctx, broker, reader, topic, 0)
		if err != nil && !remoting.IsCode(err, remoting.CodeQueryNotFound) {
			return nil, surveyError(broker, what, err)
		}
		p.Offset = max(p.Offset, offset)
	}

	return []survey.Position{p}, nil
}

// Unread implements survey.Brokers.
func (s Surveyor) Unread(ctx context.Context, broker, group, topic string) (map[int]survey.Unread, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	queues, err := s.remote.Reader().ConsumeTimes(ctx, broker, group, topic)
	sinceEpoch := time.Now().Add(-txn.ClockSkew).UnixMilli() // the delay of a message that the broker does not find

	unread := make(map[int]survey.Unread, len(queues))
	for _, q := range queues {
		switch {
		case q.Delay < sinceEpoch:
			unread[q.Queue.ID] = survey.Unread{Age: max(0, time.Duration(q.Delay)*time.Millisecond)}
		case q.FirstStoredAt > 0:
			age := time.Duration(q.Delay-q.FirstStoredAt) * time.Millisecond
			unread[q.Queue.ID] = survey.Unread{Age: max(0, age), Deleted: true}
		default:
			unread[q.Queue.ID] = survey.Unread{Deleted: true}
		}
	}

	return unread, surveyError(broker, "the times of group "+group, err)
}

// surveyError turns a broker's denial into a survey.Refusal.
func surveyError(broker, what string, err error) error {
	if isDenial(err) {
		return survey.Refusal(describeReadError(broker, what, err))
	}
	return err
}

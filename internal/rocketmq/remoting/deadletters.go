package remoting

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// DeadLetterPrefix and a consumer group's name form the topic of the messages that the
// group has given up. A broker creates that topic for the first such message.
const DeadLetterPrefix = "%DLQ%"

// topicList is the body of the replies that list topics.
type topicList struct {
	Topics []string `json:"topicList"`
}

// GroupsWithDeadLetters returns the groups whose dead-letter topic a name server
// knows, sorted.
func (r Reader) GroupsWithDeadLetters(ctx context.Context) (groups []string, err error) {
	const op = "all topics"
	answers, err := r.client.nameservers.ask(ctx, &request{op: op, code: codeAllTopics})
	if err != nil {
		return nil, err
	}

	for _, answer := range answers {
		var list topicList
		if err := unmarshalLoose(answer.body, &list); err != nil {
			return nil, fmt.Errorf("%s: %w", op, err)
		}

		for _, topic := range list.Topics {
			if group, ok := strings.CutPrefix(topic, DeadLetterPrefix); ok {
				groups = append(groups, group)
			}
		}
	}
	slices.Sort(groups)

	return slices.Compact(groups), nil
}

// TopicsOfGroup returns the topics in which the group has an offset at the broker.
func (r Reader) TopicsOfGroup(ctx context.Context, broker, group string) ([]string, error) {
	const op = "topics of a consumer group"
	reply, err := r.client.callBroker(ctx, broker, &request{
		op:     op,
		code:   codeTopicsOfGroup,
		header: fieldList{{"group", group}},
	})
	if IsCode(err, CodeNotSupported) { // RocketMQ 4
		return r.topicsWithProgress(ctx, broker, group)
	}
	if err != nil {
		return nil, err
	}

	var list topicList
	if err := unmarshalLoose(reply.Body, &list); err != nil {
		return nil, fmt.Errorf("%s: %w", op, err)
	}

	return list.Topics, nil
}

// topicsWithProgress is TopicsOfGroup at a higher cost, because the broker also looks
// at each queue.
func (r Reader) topicsWithProgress(ctx context.Context, broker, group string) (topics []string, err error) {
	positions, err := r.Positions(ctx, broker, group, "")
	if err != nil {
		return nil, err
	}

	for _, p := range positions {
		topics = append(topics, p.Topic)
	}
	slices.Sort(topics)

	return slices.Compact(topics), nil
}

// QueueStats describes the messages that a broker has in one queue.
type QueueStats struct {
	First        int64 `json:"minOffset"`
	End          int64 `json:"maxOffset"`
	LastStoredAt int64 `json:"lastUpdateTimestamp"` // in Unix milliseconds
}

// statsPattern finds the values of the reply's table; see decodePositions.
var statsPattern = regexp.MustCompile(`\{[^{}]*"maxOffset"\s*:[^{}]*\}`)

// TopicStats returns the topic's queues on the broker, in no particular order. The
// result is empty if the broker lacks the topic.
func (r Reader) TopicStats(ctx context.Context, broker, topic string) ([]QueueStats, error) {
	const op = "topic statistics"
	reply, err := r.client.callBroker(ctx, broker, &request{
		op:     op,
		code:   codeTopicStats,
		header: fieldList{{fieldTopic, topic}},
	})
	if IsCode(err, CodeTopicNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	return decodeTable[QueueStats](op, statsPattern, reply.Body)
}

// decodeTable decodes the values that the pattern finds in a reply.
func decodeTable[V any](op string, pattern *regexp.Regexp, body []byte) ([]V, error) {
	texts := pattern.FindAll(body, -1)
	values := make([]V, len(texts))
	for i, text := range texts {
		if err := json.Unmarshal(text, &values[i]); err != nil {
			return nil, fmt.Errorf("%s: %w", op, err)
		}
	}

	return values, nil
}

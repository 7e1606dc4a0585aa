package remoting

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
)

// QueuePosition is a group's position in one queue of a topic.
type QueuePosition struct {
	Topic      string `json:"topic"`
	Queue      int    `json:"queueId"`
	Offset     int64  `json:"consumerOffset"` // 0 if the group has none
	End        int64  `json:"brokerOffset"`   // the broker reads it before the offset
	LastReadAt int64  `json:"lastTimestamp"`  // when the message before Offset was stored, in Unix milliseconds; 0: not known
}

// Positions returns the group's position in each queue that the topic has on the broker,
// in no particular order. For the topic "", it returns those of all topics in which the
// group has an offset, and needs a right only on the group. The broker leaves out topics
// that the group's connected consumers do not subscribe to.
func (r Reader) Positions(ctx context.Context, broker, group, topic string) ([]QueuePosition, error) {
	fields := fieldList{{"consumerGroup", group}}
	if topic != "" {
		fields = append(fields, Field{fieldTopic, topic})
	}

	req := &request{op: "consumer offsets", code: codeConsumeStats, header: fields}
	reply, err := r.client.callBroker(ctx, broker, req)
	if err != nil {
		return nil, err
	}

	positions, err := decodePositions(reply.Body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", req.op, err)
	}

	return positions, nil
}

// decodePositions reads a table that is no JSON, because its keys are objects:
// {{"queueId":0,"topic":"a"}:{"brokerOffset":9,"consumerOffset":7},…}. So the innermost
// objects are keys and values in turn. Names of topics and brokers have no braces.
func decodePositions(body []byte) (positions []QueuePosition, err error) {
	var next QueuePosition

	for part := range bytes.SplitAfterSeq(body, []byte("}")) {
		start := bytes.LastIndexByte(part, '{')
		isKey := bytes.Contains(part, []byte("queueId"))
		if start < 0 || !isKey && !bytes.Contains(part, []byte("brokerOffset")) {
			continue
		}

		// A key may also be a string that contains the object.
		object := bytes.ReplaceAll(part[start:], []byte(`\"`), []byte(`"`))
		if err := json.Unmarshal(object, &next); err != nil {
			return nil, err
		}

		if !isKey {
			positions = append(positions, next)
			next = QueuePosition{}
		}
	}

	return positions, nil
}

// QueueTimes has the times of one queue, in milliseconds by the broker's clock.
type QueueTimes struct {
	Queue struct {
		ID int `json:"queueId"`
	} `json:"messageQueue"`
	FirstStoredAt int64 `json:"minTimeStamp"` // of the oldest message; negative if there is none
	// Delay is the age of the message at the group's offset, or 0 at the queue's end. If the
	// broker finds no message there, it takes -1 for the message's time.
	Delay int64 `json:"delayTime"`
}

// ConsumeTimes returns the times of each writable queue that the topic has on the broker.
// Unlike a pull, it moves no message over the network.
func (r Reader) ConsumeTimes(ctx context.Context, broker, group, topic string) ([]QueueTimes, error) {
	req := &request{op: "consumer's times", code: codeConsumeTimes, header: fieldList{{"group", group}, {fieldTopic, topic}}}
	reply, err := r.client.callBroker(ctx, broker, req)
	if err != nil {
		return nil, err
	}

	var body struct {
		Queues []QueueTimes `json:"consumeTimeSpanSet"`
	}
	if err := unmarshalLoose(reply.Body, &body); err != nil {
		return nil, fmt.Errorf("%s: %w", req.op, err)
	}

	return body.Queues, nil
}

package remoting

import (
	"bytes"
	"compress/zlib"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"
)

// RetryPrefix and a consumer group's name form the topic from which the group's push
// consumers get their retries.
const RetryPrefix = "%RETRY%"

// PropRetryTopic is the topic in which a retried message was when it failed first.
const PropRetryTopic = "RETRY_TOPIC"

// unlimitedRetries keeps a broker from making a dead letter of a retry.
const unlimitedRetries = math.MaxInt32

// SendRetry stores a copy of m, with other properties, in the group's retry topic. The
// copy has had no tries.
//
// In RocketMQ 5.1.4 and newer, the copy becomes a dead letter at once if an orderly
// consumer of the group holds a lock at the broker. SendBack has no such limit.
func (s Sender) SendRetry(ctx context.Context, broker, group string, m *Message, properties Properties) error {
	conn, err := s.client.connTo(broker, opRetry)
	if err != nil {
		return err
	}

	_, err = sendRetry(ctx, conn, group, m, properties, 0)
	return err
}

// SendBack has the effect of SendRetry for all push consumers, after the broker's
// shortest delay level. It stores the copy in the retry topic of stagingGroup, which
// nobody may read, and then reports that copy as a failed message of the group.
func (s Sender) SendBack(
	ctx context.Context, broker, stagingGroup, group string, m *Message, properties Properties,
) error {
	// Both requests use one connection. After a restart, the broker could have another
	// message at the offset, and would hand that one to the group.
	conn, err := s.client.connTo(broker, opRetry)
	if err != nil {
		return err
	}

	staged, err := sendRetry(ctx, conn, stagingGroup, m, properties, -1) // the broker adds a try
	if err != nil {
		return err
	}

	_, err = callConn(ctx, conn, &request{op: "send back", code: codeSendBack, header: fieldList{
		{"delayLevel", "1"},
		{"group", group},
		{"maxReconsumeTimes", strconv.Itoa(unlimitedRetries)},
		{"offset", strconv.FormatInt(staged.CommitLogOffset, 10)},
		{"originMsgId", staged.UniqKey},
		{"originTopic", properties.Get(PropRetryTopic)},
		{"unitMode", "false"},
	}}, time.Time{})
	return err
}

const opRetry = "send to a retry topic"

func sendRetry(
	ctx context.Context, conn *conn, group string, m *Message, properties Properties, tries int,
) (SendResult, error) {
	body, err := m.storedBody()
	if err != nil {
		return SendResult{}, notSent(opRetry, conn.addr, err)
	}

	reply, err := callConn(ctx, conn, &request{op: opRetry, code: codeSendV2, body: body, header: fieldList{
		{"a", group}, // access control asks for the right to consume as this group
		{"b", RetryPrefix + group},
		{"c", NoDefaultTopic},
		{"d", strconv.Itoa(defaultTopicQueues)},
		{"e", "0"},
		{"f", strconv.Itoa(int(m.SysFlag & (sysCompressed | sysCompression)))},
		{"g", strconv.FormatInt(m.BornAt, 10)},
		{"h", strconv.Itoa(int(m.Flag))},
		{"i", properties.Encode()},
		{"j", strconv.Itoa(tries)},
		{"k", "false"},
		{"l", strconv.Itoa(unlimitedRetries)},
		{"m", "false"},
	}}, time.Time{})
	if err != nil && !isStored(&reply) {
		return SendResult{}, err
	}

	return decodeSendResult(opRetry, &reply, properties.Get(PropUniqKey))
}

// storedBody undoes inflate, because the plain body may exceed the broker's limit.
func (m *Message) storedBody() ([]byte, error) {
	if m.SysFlag&sysCompressed == 0 || m.Compressed {
		return m.Body, nil
	}

	var b bytes.Buffer
	z := zlib.NewWriter(&b)
	if _, err := z.Write(m.Body); err != nil {
		return nil, fmt.Errorf("compressing the body: %w", err)
	}
	if err := z.Close(); err != nil {
		return nil, fmt.Errorf("compressing the body: %w", err)
	}

	return b.Bytes(), nil
}

// IsOrderedGroup reports whether the group's settings at the broker make its consumers
// behind a proxy ordered. It needs RocketMQ 5.
func (r Reader) IsOrderedGroup(ctx context.Context, broker, group string) (bool, error) {
	const op = "group's settings"
	reply, err := r.client.callBroker(ctx, broker, &request{
		op:     op,
		code:   codeGroupConfig,
		header: fieldList{{"group", group}},
	})
	if err != nil {
		return false, err
	}

	var body struct {
		IsOrdered bool `json:"consumeMessageOrderly"`
	}
	if err := unmarshalLoose(reply.Body, &body); err != nil {
		return false, fmt.Errorf("%s: %w", op, err)
	}

	return body.IsOrdered, nil
}

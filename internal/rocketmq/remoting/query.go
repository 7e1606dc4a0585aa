package remoting

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Reader looks up messages, and reads queues.
type Reader struct{ client *Client }

// Reader returns the Reader that uses the connections of this client.
func (c *Client) Reader() Reader { return Reader{c} }

// Names of header fields that several requests share.
const (
	fieldTopic = "topic"
	fieldQueue = "queueId"
)

// QueryByUniqKey returns up to 32 messages with this message id that the
// broker's index has, and that were stored between begin and end. A zero time
// sets no limit. An empty result is not an error. A message appears in the
// index some milliseconds after it was stored.
func (r Reader) QueryByUniqKey(
	ctx context.Context, broker, topic, uniqKey string, begin, end time.Time,
) ([]Message, error) {
	req := &request{
		op:       "query by message id",
		code:     codeQuery,
		unsigned: r.unsignedInQueries(broker),
		header: fieldList{
			{fieldByUniqKey, "true"},
			{"beginTimestamp", strconv.FormatInt(millisOr(begin, 0), 10)},
			{"endTimestamp", strconv.FormatInt(millisOr(end, math.MaxInt64), 10)},
			{"key", uniqKey},
			{"maxNum", "32"},
			{fieldTopic, topic},
		},
	}

	messages, err := r.query(ctx, broker, req)
	return filterByUniqKey(messages, topic, uniqKey), err
}

// MaxByKey is the number of messages that a broker returns at most for a key
// (maxMsgsNumBatch).
const MaxByKey = 64

// QueryByKey returns the newest messages, up to MaxByKey, that the broker's index
// has under one of their KEYS. The index searches by hash, so the result may
// include other messages.
func (r Reader) QueryByKey(ctx context.Context, broker, topic, key string) ([]Message, error) {
	return r.query(ctx, broker, &request{op: "query by key", code: codeQuery, header: fieldList{
		{"beginTimestamp", "0"},
		{"endTimestamp", strconv.FormatInt(math.MaxInt64, 10)},
		{"key", key},
		{"maxNum", strconv.Itoa(MaxByKey)},
		{fieldTopic, topic},
	}})
}

func (r Reader) query(ctx context.Context, broker string, req *request) ([]Message, error) {
	reply, err := r.client.callBroker(ctx, broker, req)
	if IsCode(err, CodeQueryNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	messages, err := DecodeMessages(reply.Body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", req.op, err)
	}

	return messages, nil
}

// fieldByUniqKey makes a query search for message ids instead of keys.
const fieldByUniqKey = "_UNIQUE_KEY_QUERY"

// unsignedInQueries returns the field that the broker ignores when it checks
// the signature of a query. From 5.1.0 on, a broker ignores it only for clients
// that claim to be older than 4.9.4 (PlainAccessResource.parse).
func (r Reader) unsignedInQueries(broker string) string {
	if version := r.client.BrokerVersion(broker); version != 0 && version < versionSignsQueries {
		return fieldByUniqKey
	}
	return ""
}

// filterByUniqKey removes messages with other ids, because the index searches by
// hash. It also removes repeated entries: the index has two for a message whose
// id is also one of its keys.
func filterByUniqKey(messages []Message, topic, uniqKey string) []Message {
	kept := messages[:0]
	for i := range messages {
		repeated := slices.ContainsFunc(kept, func(m Message) bool {
			return m.CommitLogOffset == messages[i].CommitLogOffset
		})
		if !repeated && messages[i].Topic == topic && messages[i].UniqKey() == uniqKey {
			kept = append(kept, messages[i])
		}
	}

	return kept
}

func millisOr(t time.Time, zero int64) int64 {
	if t.IsZero() {
		return zero
	}
	return t.UnixMilli()
}

// ViewHalf returns the message at the commit-log offset of a half message.
// halfTopic is the broker's topic for half messages, and ownTopic is that of the
// message. If no such message begins there, the error is [ErrNoMessage]. Older
// brokers may return a message of any topic instead.
func (r Reader) ViewHalf(
	ctx context.Context, broker, halfTopic, ownTopic string, commitLogOffset int64,
) (Message, error) {
	conn, err := r.client.connTo(broker, "view message")
	if err != nil {
		return Message{}, err
	}

	return viewHalf(ctx, conn, halfTopic, ownTopic, commitLogOffset)
}

// viewHalf asks with each topic that a broker may expect. Up to RocketMQ 5.5.0,
// only access control reads the topic, and users have granted halfTopic. Later
// brokers demand the message's own topic, except for half messages in RocksDB.
func viewHalf(ctx context.Context, conn *conn, halfTopic, ownTopic string, commitLogOffset int64) (Message, error) {
	m, err := viewMessage(ctx, conn, halfTopic, commitLogOffset)
	if !isOtherTopic(err) || ownTopic == "" {
		return m, err
	}

	m, err = viewMessage(ctx, conn, ownTopic, commitLogOffset)
	if !isOtherTopic(err) {
		return m, err
	}

	// Only users of RocksDB grant this topic, so any refusal means "no".
	m, err = viewMessage(ctx, conn, rocksDBHalfTopic, commitLogOffset)
	if IsCode(err, CodeNoPermission) {
		return Message{}, fmt.Errorf("%w: a message of another topic is there", ErrNoMessage)
	}

	return m, err
}

// isOtherTopic reports whether the broker has refused to show a message because
// the request names another topic (QueryMessageProcessor.matchesRequestTopic).
func isOtherTopic(err error) bool {
	answer, ok := errors.AsType[*BrokerError](err)
	return ok && answer.Code == CodeNoPermission && strings.Contains(answer.Remark, "topic does not match")
}

func viewMessage(ctx context.Context, conn *conn, topic string, commitLogOffset int64) (m Message, err error) {
	req := &request{op: "view message", code: codeView, header: fieldList{
		{"offset", strconv.FormatInt(commitLogOffset, 10)},
		{fieldTopic, topic},
	}}

	reply, err := callConn(ctx, conn, req, time.Time{})
	switch {
	case err == nil:
		// For an offset inside a message, the broker takes the bytes there for
		// a size, and returns as many bytes.
		m, _, err = decodeMessage(reply.Body)
	case !IsCode(err, CodeSystemError):
		return Message{}, err
	}
	if err != nil {
		return Message{}, fmt.Errorf("%w: %w", ErrNoMessage, err)
	}

	return m, nil
}

// MaxOffset returns the offset that the next message of the queue will get.
func (r Reader) MaxOffset(ctx context.Context, broker, topic string, queueID int) (int64, error) {
	return r.offset(ctx, broker, "max offset", codeMaxOffset, topic, queueID)
}

// MinOffset returns the offset of the queue's oldest message.
func (r Reader) MinOffset(ctx context.Context, broker, topic string, queueID int) (int64, error) {
	return r.offset(ctx, broker, "min offset", codeMinOffset, topic, queueID)
}

// SearchOffset returns the offset of the first message that was stored at this
// time or later, by the broker's clock.
func (r Reader) SearchOffset(ctx context.Context, broker, topic string, queueID int, at time.Time) (int64, error) {
	return r.offset(ctx, broker, "offset by time", codeSearchOffset, topic, queueID,
		Field{"timestamp", strconv.FormatInt(at.UnixMilli(), 10)})
}

func (r Reader) offset(
	ctx context.Context, broker, op string, code int, topic string, queueID int, more ...Field,
) (int64, error) {
	req := &request{
		op:     op,
		code:   code,
		header: append(fieldList{{fieldQueue, strconv.Itoa(queueID)}, {fieldTopic, topic}}, more...),
	}

	reply, err := r.client.callBroker(ctx, broker, req)
	if err != nil {
		return 0, err
	}

	offset, err := strconv.ParseInt(reply.Get("offset"), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", op, err)
	}

	return offset, nil
}

// PullResult is the result of Pull.
type PullResult struct {
	Messages   []Message
	NextOffset int64 // where the next pull has to begin
	MinOffset  int64
	MaxOffset  int64
}

// heldPullInterval is how often a broker looks for pulls whose wait has ended
// (PullRequestHoldService).
const heldPullInterval = 5 * time.Second

// Pull reads up to limit messages of a queue, beginning at offset. If there is
// none, it waits for up to wait, in whole milliseconds, plus heldPullInterval. It
// commits no offset for the group, whose name matters only to the broker's access
// control.
func (r Reader) Pull(
	ctx context.Context, broker, group, topic string, queueID int, offset int64, limit int, wait time.Duration,
) (PullResult, error) {
	const subscribed, suspend = 1 << 2, 1 << 1
	flag := subscribed
	timeout := r.client.cfg.ReplyTimeout
	if wait > 0 {
		flag |= suspend
		timeout += wait + heldPullInterval
	}

	req := &request{op: "pull", code: codePull, header: fieldList{
		{"commitOffset", "0"},
		{"consumerGroup", group},
		{"expressionType", "TAG"},
		{"maxMsgNums", strconv.Itoa(limit)},
		{fieldQueue, strconv.Itoa(queueID)},
		{"queueOffset", strconv.FormatInt(offset, 10)},
		{"subVersion", "0"},
		{"subscription", "*"},
		{"suspendTimeoutMillis", strconv.FormatInt(wait.Milliseconds(), 10)},
		{"sysFlag", strconv.Itoa(flag)},
		{fieldTopic, topic},
	}}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	reply, err := r.client.callBroker(ctx, broker, req)
	if err != nil && !isEmptyPull(err) {
		return PullResult{}, err
	}

	return decodePull(&reply)
}

// isEmptyPull reports whether the broker has answered a pull with offsets, but
// without messages.
func isEmptyPull(err error) bool {
	return IsCode(err, CodePullNotFound) || IsCode(err, CodePullRetry) || IsCode(err, CodePullOffsetMoved)
}

func decodePull(reply *Frame) (result PullResult, err error) {
	for _, field := range []struct {
		name string
		into *int64
	}{
		{"nextBeginOffset", &result.NextOffset},
		{"minOffset", &result.MinOffset},
		{"maxOffset", &result.MaxOffset},
	} {
		*field.into, err = strconv.ParseInt(reply.Get(field.name), 10, 64)
		if err != nil {
			return PullResult{}, fmt.Errorf("pull: %s: %w", field.name, err)
		}
	}

	result.Messages, err = DecodeMessages(reply.Body)
	return result, err
}

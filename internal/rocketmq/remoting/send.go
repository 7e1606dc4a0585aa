package remoting

import (
	"context"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Sender sends messages, and ends half messages.
type Sender struct{ client *Client }

// Sender returns the Sender that uses the connections of this client.
func (c *Client) Sender() Sender { return Sender{c} }

// SendStatus says how safely a broker has stored a message.
type SendStatus int

// The answers with which a broker accepts a message. Only SendOK means that the
// message is as safe as the broker is configured to store it. With the others,
// it may be lost if the broker fails.
const (
	SendOK            SendStatus = CodeSuccess
	FlushDiskTimeout  SendStatus = CodeFlushDiskTimeout
	SlaveNotAvailable SendStatus = CodeSlaveNotAvailable
	FlushSlaveTimeout SendStatus = CodeFlushSlaveTimeout
)

// NoDefaultTopic is sent wherever the protocol requires a default topic. If a
// message's topic is missing, a broker with autoCreateTopicEnable creates it as
// a copy of the default topic, and a deleted topic would come back with other
// queues. No topic can have this name, because RocketMQ does not allow a slash.
const (
	NoDefaultTopic     = "/none"
	defaultTopicQueues = 1
)

// String returns RocketMQ's name for the status.
func (s SendStatus) String() string {
	switch s {
	case SendOK:
		return "SEND_OK"
	case FlushDiskTimeout:
		return "FLUSH_DISK_TIMEOUT"
	case SlaveNotAvailable:
		return "SLAVE_NOT_AVAILABLE"
	case FlushSlaveTimeout:
		return "FLUSH_SLAVE_TIMEOUT"
	}
	return strconv.Itoa(int(s))
}

// SendRequest is a message for one queue.
type SendRequest struct {
	Topic       string
	QueueID     int
	UniqKey     string     // message id, see the function UniqKey; empty: a new one
	Properties  Properties // the user's, and KEYS, TAGS, …; the client adds others
	Body        []byte
	Half        bool      // send it as a half message
	Flag        int32     // for applications; RocketMQ does not use it
	BornAt      time.Time // zero: now
	WriteBefore time.Time // deadline for writing to the socket, see the package comment; zero: none
}

// SendResult says where and how safely a broker has stored a message.
type SendResult struct {
	Status          SendStatus
	UniqKey         string
	OffsetMsgID     string // the broker's own id: the address of its store and the commit-log offset
	TransactionID   string // the broker returns the UniqKey here
	QueueID         int
	QueueOffset     int64 // for a half message, the offset in the queue of half messages
	CommitLogOffset int64
	StoreHost       netip.AddrPort
	Connection      uint64 // over which the offsets came; see EndRequest
}

// Send stores a message on a broker (SEND_MESSAGE_V2). If the broker refused
// the message, the error is a BrokerError, and the message is not stored.
// Otherwise the error is a CallError.
func (s Sender) Send(ctx context.Context, broker string, m *SendRequest) (SendResult, error) {
	req, uniqKey, err := s.sendRequest(broker, m)
	if err != nil {
		return SendResult{}, err
	}
	return s.send(ctx, broker, m.Topic, uniqKey, req, m.WriteBefore)
}

// SendOneWay hands a message to the connection, and asks for no answer. So the
// caller never learns whether the broker has stored it. The only error is
// ErrNotSent: there is no connection, or too many bytes wait for it.
// WriteBefore applies.
func (s Sender) SendOneWay(broker string, m *SendRequest) error {
	req, _, err := s.sendRequest(broker, m)
	if err != nil {
		return err
	}
	return s.sendOneWay(broker, req, m.WriteBefore)
}

// sendRequest returns the request for a message, and the message's UNIQ_KEY.
func (s Sender) sendRequest(broker string, m *SendRequest) (*request, string, error) {
	h := &sendHeader{
		group:      s.client.cfg.Group,
		broker:     broker,
		topic:      m.Topic,
		queue:      m.QueueID,
		flag:       m.Flag,
		properties: m.Properties,
		uniqKey:    m.UniqKey,
		half:       m.Half,
		born:       bornAt(m.BornAt),
	}
	if h.uniqKey == "" {
		h.uniqKey = UniqKey()
	}

	req := &request{op: "send", code: codeSendV2, header: h, body: m.Body}
	if err := m.check(h.group); err != nil {
		return nil, "", notSent(req.op, broker, err)
	}

	return req, h.uniqKey, nil
}

func bornAt(t time.Time) int64 {
	if t.IsZero() {
		t = time.Now()
	}
	return t.UnixMilli()
}

func (s Sender) send(
	ctx context.Context, broker, topic, uniqKey string, req *request, writeBefore time.Time,
) (SendResult, error) {
	var reply Frame
	conn, err := s.client.connTo(broker, req.op)
	if err == nil {
		reply, err = callConn(ctx, conn, req, writeBefore)
	}
	if err != nil && !isStored(&reply) {
		s.client.refreshIfStale(topic, err)
		return SendResult{}, err
	}

	s.client.nameservers.stamps.learn(broker, Stamp{Region: reply.Get(PropRegion), TraceOn: reply.Get(PropTraceOn)})

	result, err := decodeSendResult(req.op, &reply, uniqKey)
	result.Connection = conn.id
	return result, err
}

func (s Sender) sendOneWay(broker string, req *request, writeBefore time.Time) error {
	conn, err := s.client.connTo(broker, req.op)
	if err != nil {
		return err
	}
	return conn.oneWay(req, writeBefore)
}

// check refuses messages that the protocol cannot express. It also refuses
// empty bodies, because a broker fails on them without a proper answer.
func (m *SendRequest) check(group string) error {
	validTopic := m.Topic != "" && len(m.Topic) <= 127
	if !validTopic || len(m.Body) == 0 || m.QueueID < 0 {
		return fmt.Errorf("%w: topic of %d bytes, queue %d, body of %d bytes",
			ErrInvalid, len(m.Topic), m.QueueID, len(m.Body))
	}

	if m.Half {
		return m.Properties.check(halfReservedBytes + len(m.Topic) + len(group))
	}
	return m.Properties.check(0)
}

// isStored reports whether the reply means that the message is stored.
func isStored(reply *Frame) bool {
	switch SendStatus(reply.Code) {
	case SendOK, FlushDiskTimeout, SlaveNotAvailable, FlushSlaveTimeout:
		return len(reply.Fields) > 0
	}
	return false
}

func decodeSendResult(op string, reply *Frame, uniqKey string) (SendResult, error) {
	result := SendResult{
		Status:        SendStatus(reply.Code),
		UniqKey:       uniqKey,
		OffsetMsgID:   reply.Get("msgId"),
		TransactionID: reply.Get("transactionId"),
	}
	result.OffsetMsgID, _, _ = strings.Cut(result.OffsetMsgID, ",") // for a batch, the id of its first message

	var err error
	result.StoreHost, result.CommitLogOffset, err = ParseOffsetMsgID(result.OffsetMsgID)
	if err != nil {
		return SendResult{}, &CallError{Op: op, Kind: ErrReplyMissing, Cause: err}
	}

	result.QueueID, err = strconv.Atoi(reply.Get("queueId"))
	if err != nil {
		return SendResult{}, &CallError{Op: op, Kind: ErrReplyMissing, Cause: fmt.Errorf("queue id: %w", err)}
	}

	result.QueueOffset, err = strconv.ParseInt(reply.Get("queueOffset"), 10, 64)
	if err != nil {
		return SendResult{}, &CallError{Op: op, Kind: ErrReplyMissing, Cause: fmt.Errorf("queue offset: %w", err)}
	}

	return result, nil
}

// sendHeader is SendMessageRequestHeaderV2 of RocketMQ.
type sendHeader struct {
	group, broker, topic string
	uniqKey              string // empty for a batch, whose messages have their own
	queue                int
	flag                 int32
	properties           Properties
	half, batch          bool
	born                 int64
}

func (h *sendHeader) appendFields(w *fieldWriter) {
	own := [...]Property{{PropUniqKey, h.uniqKey}, {PropPrepared, "true"}, {PropGroup, h.group}}
	added := own[:1]
	sysFlag := int64(0)
	switch {
	case h.half:
		added = own[:]
		sysFlag = sysPrepared
	case h.batch:
		added = nil
	}

	w.str("a", h.group)
	w.str("b", h.topic)
	w.str("c", NoDefaultTopic)
	w.num("d", defaultTopicQueues)
	w.num("e", int64(h.queue))
	w.num("f", sysFlag)
	w.num("g", h.born)
	w.num("h", int64(h.flag))
	w.props("i", h.properties, added)
	w.num("j", 0)
	w.flag("k", false)
	w.num("l", 0)
	w.flag("m", h.batch)
	w.str("n", h.broker)
}

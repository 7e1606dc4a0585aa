package remoting

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// HalfTopic is the topic of half messages.
	HalfTopic = "RMQ_SYS_TRANS_HALF_TOPIC"
	// rocksDBHalfTopic replaces HalfTopic on brokers with transRocksDBEnable=true
	// and transWriteOriginTransHalfEnable=false.
	rocksDBHalfTopic = "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC"
)

// Decision is how a half message ends.
type Decision int

// The two decisions (MessageSysFlag of RocketMQ).
const (
	Commit   Decision = 8
	Rollback Decision = 12
)

// String returns the decision in words.
func (d Decision) String() string {
	if d == Commit {
		return "commit"
	}
	return "rollback"
}

// EndRequest asks a broker to commit or roll back a half message. After a
// check-back, it names the copy that the check-back was about.
type EndRequest struct {
	Topic           string // the message's own topic; access control needs it
	UniqKey         string
	TransactionID   string // empty: the UniqKey
	CommitLogOffset int64
	HalfQueueOffset int64
	// Connection is the connection over which the offsets came; 0: it is not
	// known. A broker that has lost the end of its log gives the same offsets
	// out again, and compares no ids. So over any other connection, the half
	// message is read first.
	Connection    uint64
	Decision      Decision
	FromCheckback bool
	WriteBefore   time.Time // the request is never written after this time; zero: no limit
}

// EndTransaction ends a half message and waits for the answer. A nil error
// means that the broker has executed the request, and a committed message is in
// its queue.
//
// The broker does not remember decisions. Every further commit, even one after
// a rollback, makes another visible copy. The code of a BrokerError is
// CodeSystemBusy if the request waited too long in the broker's queue of
// requests, CodeSystemError if the half message is not at that offset or
// belongs to another group, and CodeIllegalOperation if the message's own
// immunity has passed. In these cases nothing was executed; other causes of
// CodeSystemError leave that open. After ErrReplyMissing the broker may execute
// the request now, later, or never.
func (s Sender) EndTransaction(ctx context.Context, broker string, e *EndRequest) error {
	req := &request{
		op:     e.Decision.String(),
		code:   codeEndTransaction,
		header: &endHeader{s.client.cfg.Group, broker, e},
	}

	conn, err := s.client.connTo(broker, req.op)
	if err != nil {
		return err
	}

	if conn.id != e.Connection {
		if e.Decision == Rollback && e.FromCheckback && e.Connection != 0 {
			// The rollback may rest on a visible copy of the message, which the
			// broker may have lost since. The broker will ask again.
			return notSent(req.op, conn.addr, errors.New("the check-back came over another connection"))
		}
		if err := confirmHalf(ctx, conn, e); err != nil {
			return &UnconfirmedError{Cause: err}
		}
	}

	_, err = callConn(ctx, conn, req, e.WriteBefore)
	return err
}

// UnconfirmedError means that END_TRANSACTION was not sent, because the half
// message could not be read at its offsets. If the broker does not have it
// there, the cause is [ErrNoMessage].
type UnconfirmedError struct{ Cause error }

func (e *UnconfirmedError) Error() string { return "looking for the half message: " + e.Cause.Error() }

// Unwrap returns the cause.
func (e *UnconfirmedError) Unwrap() error { return e.Cause }

func confirmHalf(ctx context.Context, conn *conn, e *EndRequest) error {
	m, err := viewHalf(ctx, conn, HalfTopic, e.Topic, e.CommitLogOffset)
	if err != nil {
		return err
	}

	sameMessage := m.UniqKey() == e.UniqKey && m.QueueOffset == e.HalfQueueOffset
	if !sameMessage || m.Properties.Get(PropPrepared) == "" {
		return fmt.Errorf("%w: another message is there", ErrNoMessage)
	}
	if m.Torn { // its commit would look whole, and lack properties
		return fmt.Errorf("%w: the half message is torn", ErrNoMessage)
	}

	return nil
}

// Connection returns the current connection to the broker for [EndRequest], and
// the address of its peer. Without a connection, it returns 0.
func (c *Client) Connection(broker string) (id uint64, peer string) {
	conn, err := c.connTo(broker, "")
	if err != nil {
		return 0, ""
	}
	return conn.id, conn.socket.RemoteAddr().String()
}

// endHeader is EndTransactionRequestHeader of RocketMQ.
type endHeader struct {
	group, broker string
	e             *EndRequest
}

func (h *endHeader) appendFields(w *fieldWriter) {
	transactionID := h.e.TransactionID
	if transactionID == "" {
		transactionID = h.e.UniqKey
	}

	w.str("bname", h.broker)
	w.num("commitLogOffset", h.e.CommitLogOffset)
	w.num("commitOrRollback", int64(h.e.Decision))
	w.flag("fromTransactionCheck", h.e.FromCheckback)
	w.str("msgId", h.e.UniqKey)
	w.str("producerGroup", h.group)
	w.str("topic", h.e.Topic)
	w.num("tranStateTableOffset", h.e.HalfQueueOffset)
	w.str("transactionId", transactionID)
}

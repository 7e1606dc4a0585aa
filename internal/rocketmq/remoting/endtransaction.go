package remoting

import (
	"context"
	"time"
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

// EndRequest asks a broker to commit or roll back a half message. After a check-back, it names the copy that the check-back was
// about.
type EndRequest struct {
	Topic           string // the message's own topic; access control needs it
	UniqKey         string
	TransactionID   string // empty: the UniqKey
	CommitLogOffset int64
	HalfQueueOffset int64
	Decision        Decision
	FromCheckback   bool
	WriteBefore     time.Time // the request is never written after this time; zero: no limit
}

// EndTransaction ends a half message and waits for the answer. A nil error means that the broker has executed the request, and a
// committed message is in its queue.
//
// The broker does not remember decisions. Every further commit, even one after a rollback, makes another visible copy. The code
// of a BrokerError is CodeSystemBusy if the request waited too long in the broker's queue of requests, CodeSystemError if the
// half message is not at that offset or belongs to another group, and CodeIllegalOperation if the message's own immunity has
// passed. In these cases nothing was executed; other causes of CodeSystemError leave that open. After ErrReplyMissing the broker
// may execute the request now, later, or never.
func (s Sender) EndTransaction(ctx context.Context, broker string, e *EndRequest) error {
	req := &request{op: e.Decision.String(), code: codeEndTransaction, header: &endHeader{s.client.cfg.Group, broker, e}}
	_, err := s.client.callBroker(ctx, broker, req, e.WriteBefore)
	return err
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

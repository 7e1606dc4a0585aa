package rocketmq

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// Sender sends messages, and ends half messages. It stops sending half messages
// to a broker that fails; see breaker.
type Sender struct {
	*cluster

	halfSender HalfSender
	breakers   sync.Map // by broker
}

// NewUniqKey returns a fresh UNIQ_KEY; see txn.Broker.
func (s *Sender) NewUniqKey() string { return remoting.UniqKey() }

// SendHalf stores one half message; see txn.Broker.
func (s *Sender) SendHalf(ctx context.Context, m txn.Message) (txn.Half, error) {
	if err := s.admit(m.Queue.Broker); err != nil {
		return txn.Half{}, err
	}
	return s.storeHalf(ctx, m)
}

func (s *Sender) storeHalf(ctx context.Context, m txn.Message) (txn.Half, error) {
	sent := time.Now()
	result, err := s.halfSender.SendHalf(ctx, m.Queue.Broker, halfRequest(&m))
	if err = s.recordResult(&m, sent, result.Status, err); err != nil {
		return txn.Half{}, err
	}

	h := txn.Half{
		UniqKey:         m.UniqKey,
		Broker:          m.Queue.Broker,
		CommitLogOffset: result.CommitLogOffset,
		QueueOffset:     result.QueueOffset,
		Topic:           m.Topic,
		TransactionID:   result.TransactionID,
		Connection:      result.Connection,
	}

	if result.Status != remoting.SendOK {
		if err := s.rollBack(ctx, h); err != nil {
			s.log.InfoContext(ctx, "END_TRANSACTION failed; rollback not confirmed, left to a check-back",
				"message_id", h.UniqKey, "error", err)
		}
		return txn.Half{}, UnsafeStoreError(result.Status, txn.Unsent)
	}

	return h, nil
}

// rollBack rolls a half message back. It has its own timeout, because a broker
// that waits for its slaves may have used up the time of ctx.
func (s *Sender) rollBack(ctx context.Context, h txn.Half) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.timing.RollbackTimeout)
	defer cancel()
	return s.End(ctx, h, txn.DecisionRollback, time.Time{})
}

// End sends END_TRANSACTION; see txn.Broker.
func (s *Sender) End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	decision := remoting.Rollback
	if d == txn.DecisionCommit {
		decision = remoting.Commit
	}

	request := &remoting.EndRequest{
		UniqKey:         h.UniqKey,
		TransactionID:   h.TransactionID,
		CommitLogOffset: h.CommitLogOffset,
		HalfQueueOffset: h.QueueOffset,
		Topic:           h.Topic,
		Connection:      h.Connection,
		Decision:        decision,
		FromCheckback:   h.FromCheck,
		WriteBefore:     writeBefore,
	}

	if failpoint.Armed("end-sent") && d == txn.DecisionCommit {
		s.sendAndDie("end-sent", func() { _ = s.remote.Sender().EndTransaction(ctx, h.Broker, request) })
	}

	return endError(s.remote.Sender().EndTransaction(ctx, h.Broker, request))
}

// sendAndDie sends a request, and kills the process before the reply arrives.
// Only tests use it.
func (s *Sender) sendAndDie(point string, send func()) {
	before := s.remote.Stats().FramesWritten
	go send()
	for s.remote.Stats().FramesWritten == before {
		time.Sleep(time.Millisecond)
	}

	failpoint.Hit(point)
}

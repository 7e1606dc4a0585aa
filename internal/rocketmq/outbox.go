package rocketmq

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// SendBatch sends several messages to one queue; see delivery.Broker.
func (s *Sender) SendBatch(ctx context.Context, messages []*txn.Message, writeBefore time.Time) error {
	first := messages[0]
	request := s.batchRequest(messages, true)
	request.WriteBefore = writeBefore

	return s.sendOnce(first, func() (remoting.SendResult, error) {
		return s.remote.Sender().SendBatch(ctx, first.Queue.Broker, request)
	})
}

// Send sends a normal message that looks to consumers like a committed half
// message; see delivery.Broker.
func (s *Sender) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	request := sendRequest(&m)
	request.Properties = append(request.Properties, commitProperties(s.remote.Group(), &m)...)
	request.WriteBefore = writeBefore

	return s.sendOnce(&m, func() (remoting.SendResult, error) {
		return s.remote.Sender().Send(ctx, m.Queue.Broker, request)
	})
}

// sendOnce sends messages of transactions. Its error says whether they may be stored.
func (s *Sender) sendOnce(m *txn.Message, send func() (remoting.SendResult, error)) error {
	if failpoint.Armed("relay-sent") {
		s.sendAndDie("relay-sent", func() { _, _ = send() })
	}

	sent := time.Now()
	result, err := send()
	if err = s.recordResult(m, sent, result.Status, err); err != nil {
		return err
	}
	if result.Status != remoting.SendOK {
		return UnsafeStoreError(result.Status, txn.MaybeSent)
	}

	failpoint.Hit("relay-answered")
	return nil
}

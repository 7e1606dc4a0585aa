package reply

import (
	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// ownMessage returns the transaction's own message in the form of its further ones.
func ownMessage(t *txn.Transaction) txn.Further {
	return txn.Further{
		ID:            t.ID,
		Topic:         t.Topic,
		ShardKey:      t.ShardKey,
		Tag:           t.Tag,
		Queue:         t.Route.Queue,
		Delivery:      t.Delivery,
		DeliveredAt:   t.DeliveredAt,
		Parked:        t.Parked,
		PendingReason: t.PendingReason,
		Blocker:       t.Blocker,
		DeliverAt:     t.DeliverAt,
	}
}

// appendMessages appends all messages of a transaction as the schema
// TransactionMessage. The transaction's own message is the first.
func appendMessages(b []byte, who *access.Principal, t *txn.Transaction) []byte {
	own := ownMessage(t)
	b = appendMessage(append(b, '['), who, t.Tenant, &own)
	for i := range t.Further {
		b = appendMessage(append(b, ','), who, t.Tenant, &t.Further[i])
	}

	return append(b, ']')
}

func appendMessage(b []byte, who *access.Principal, tenant string, m *txn.Further) []byte {
	b = AppendText(append(b, `{"id":`...), txn.ClientID(tenant, m.ID))
	b = AppendText(append(b, `,"topic":`...), m.Topic)
	b = AppendText(append(b, `,"shard_key":`...), m.ShardKey)
	b = AppendOptional(append(b, `,"tag":`...), m.Tag)
	b = appendQueue(append(b, `,"queue":`...), m.Queue)
	b = appendDelivery(b, m.Delivery, m.DeliverAt)
	b = appendInstant(append(b, `,"delivered_at":`...), m.DeliveredAt)
	b = appendFailure(append(b, `,"error":`...), delayReason(who, m))

	return append(b, '}')
}

// delayReason returns the reason why a message is not visible yet, or nil if no
// problem is known.
func delayReason(who *access.Principal, m *txn.Further) *failureJSON {
	switch {
	case m.Delivery != txn.DeliveryPending && m.Delivery != txn.DeliveryScheduled:
		return nil
	case m.Parked:
		return &failureJSON{Code: codeUndeliverable, Message: m.PendingReason}
	case m.Blocker != nil:
		return blockedReason(who, m)
	case m.PendingReason != "":
		return &failureJSON{Code: codeDelayed, Message: m.PendingReason}
	default:
		return nil
	}
}

// blockedReason returns the reason of a message that waits for an earlier one.
// Tenants and kinds can share a line, so the earlier message is named only if
// the principal may see it.
func blockedReason(who *access.Principal, m *txn.Further) *failureJSON {
	reason := &failureJSON{Code: codeDelayed}
	earlier := "an earlier message"
	if who.MaySee(m.Blocker.Tenant, m.Blocker.Kind, m.Topic) {
		reason.BlockedBy = txn.ClientID(who.OwnTenant(), m.Blocker.ID)
		earlier = "the earlier message " + reason.BlockedBy
	}
	earlier += " of this topic and shard key"

	switch {
	case m.Blocker.Parked:
		reason.Message = earlier + " is parked, and waits for an operator"
	case m.PendingReason != "":
		reason.Message = m.PendingReason + "; " + earlier + " has to be delivered first"
	default:
		reason.Message = earlier + " has to be delivered first"
	}

	return reason
}

// furtherDelayReason returns the reason for the first further message that is
// parked, or else for the first that is late, or nil.
func furtherDelayReason(who *access.Principal, t *txn.Transaction) (first *failureJSON) {
	for i := range t.Further {
		if t.Further[i].Parked {
			first = delayReason(who, &t.Further[i])
			break
		}
		if first == nil {
			first = delayReason(who, &t.Further[i])
		}
	}

	if first != nil {
		first.Message = "a further message: " + first.Message
	}

	return first
}

package publishing

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// partSize is the number of messages that are sent at once. With eight queues, each gets one full request.
const partSize = 2000

// batch has messages that were taken together, and their outcomes. Those that are neither visible nor moved stay in place.
type batch struct {
	taken       []txn.Publication
	writeBefore time.Time
	visible     int
	moved       []txn.Moved
}

// sendInParts sends a batch, and hands the visible messages to the archive. The batch ends when a message fails at the broker, so
// that no later message of the same key overtakes it.
func (s *Sender) sendInParts(ctx context.Context, b *batch, a *archive) {
	lines := make(map[string]txn.Queue)
	for part := range slices.Chunk(b.taken, partSize) {
		sent, moved, failed := s.send(ctx, part, lines, b.writeBefore)
		b.visible, b.moved = b.visible+len(sent), append(b.moved, moved...)
		if len(b.taken) > partSize {
			a.start(ctx, sent)
		} else {
			a.keep(sent) // saves a database transaction
		}
		if failed {
			return
		}
	}
}

// send sends messages. It returns the visible ones, and the ones that have to wait as transactions. All others were not
// sent, and stay in place. failed means that a message was tried and is not known to be visible.
func (s *Sender) send(ctx context.Context, taken []txn.Publication, lines map[string]txn.Queue, writeBefore time.Time) (
	sent []txn.Publication, moved []txn.Moved, failed bool,
) {
	claims, moved := s.claim(taken, lines, writeBefore)
	visible := s.ports.Outbox.Send(ctx, claims)
	if len(visible) == len(taken) {
		return taken, nil, false
	}
	ends := s.ports.Ends.take(claims)
	sent = make([]txn.Publication, 0, len(visible))
	for i := range taken {
		p := &taken[i]
		switch end := ends[p.Message.TxID]; {
		case visible[p.Message.TxID]:
			sent = append(sent, *p)
		case end.tried && !end.known: // the broker may have it
			moved = append(moved, txn.Moved{Publication: *p, Sent: true})
		case end.parked:
			moved = append(moved, txn.Moved{Publication: *p, Parked: true, Reason: end.reason})
		}
	}
	return sent, moved, len(sent) < len(claims)
}

// claim returns the claims of the messages that can be sent now, and the other messages. The outbox keeps the order only within a
// queue, so an ordered message can be sent only if all earlier ones of its key are sent with it, to the same queue. lines has the
// queue of each ordered key in the batch so far, or the zero queue after a message that is not sent.
func (s *Sender) claim(taken []txn.Publication, lines map[string]txn.Queue, writeBefore time.Time) (claims []txn.Claim, moved []txn.Moved) {
	claims = make([]txn.Claim, 0, len(taken))
	for i := range taken {
		p := &taken[i]
		queue := p.Route.Queue
		earlier, follows := lines[p.Message.ShardKey]
		behind := p.Behind || follows && earlier != queue
		if behind || p.Refused != "" || !s.ports.Availability.IsOpen(txn.Group{Broker: queue.Broker, Topic: p.Message.Topic}) {
			queue = txn.Queue{}
			moved = append(moved, txn.Moved{Publication: *p, Parked: p.Refused != "", Reason: p.Refused})
		} else {
			claims = append(claims, txn.Claim{
				Lease: txn.Lease{ID: p.Message.TxID, WriteBefore: writeBefore}, Message: p.Message,
				Outbox: true, Ordered: p.Ordered, CreatedAt: p.CreatedAt, Attempts: 1,
			})
		}
		if p.Ordered {
			lines[p.Message.ShardKey] = queue
		}
	}
	return claims, moved
}

// places returns the places where moved messages wait.
func places(moved []txn.Moved) map[txn.Waiting]struct{} {
	all := make(map[txn.Waiting]struct{})
	for i := range moved {
		if m := &moved[i]; !m.Parked && !m.Sent {
			w := txn.Waiting{Topic: m.Message.Topic, Broker: m.Route.Queue.Broker, Ordered: m.Ordered}
			if m.Ordered {
				w.ShardKey = m.Message.ShardKey
			}
			all[w] = struct{}{}
		}
	}
	return all
}

package publishing

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Ends collects the messages that the outbox could not send. Published messages have no rows in the table of transactions,
// so Ends takes the place of that table. It is safe for concurrent use. The zero value is ready.
type Ends struct {
	mu   sync.Mutex
	ends map[string]end // by id
}

// end says why a message is not visible.
type end struct {
	tried  bool
	known  bool // it was certainly not sent
	parked bool
	reason string
}

func (s *Ends) note(id string, e end) {
	e.known = true
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ends == nil {
		s.ends = make(map[string]end)
	}
	s.ends[id] = e
}

// take removes and returns the ends of the claims.
func (s *Ends) take(claims []txn.Claim) map[string]end {
	s.mu.Lock()
	defer s.mu.Unlock()
	ends := make(map[string]end)
	for i := range claims {
		id := claims[i].Message.TxID
		e := s.ends[id]
		e.tried = true
		ends[id] = e
		delete(s.ends, id)
	}
	return ends
}

// MarkAll implements outbox.Rows. It does nothing, because the Sender itself stores which messages are visible.
func (*Ends) MarkAll(context.Context, []string, time.Time) error { return nil }

// MarkDelivered implements outbox.Rows.
func (*Ends) MarkDelivered(string, time.Time, bool) {}

// HandOver implements outbox.Rows.
func (*Ends) HandOver(time.Time) {}

// Park implements outbox.Rows.
func (s *Ends) Park(_ context.Context, lease txn.Lease, reason string) error {
	s.note(lease.ID, end{parked: true, reason: reason})
	return nil
}

// RerouteRetired implements outbox.Claimed. It does nothing, because no message is sent to a broker that is gone for good.
func (*Ends) RerouteRetired(_ context.Context, claims []txn.Claim, _ string) []txn.Claim {
	return claims
}

// Look implements outbox.Claimed. It is never called, because no message is taken twice.
func (*Ends) Look(context.Context, txn.Claim, string) (visible, known bool) { return false, false }

// Reroute implements outbox.Claimed. The message gets another queue when it is taken again.
func (s *Ends) Reroute(_ context.Context, c txn.Claim, _ string) bool {
	s.note(c.Message.TxID, end{})
	return true
}

// GiveBack implements outbox.Claimed.
func (s *Ends) GiveBack(_ context.Context, claims []txn.Claim, why error) {
	for i := range claims {
		s.note(claims[i].Message.TxID, end{reason: txn.Why(why)})
	}
}

// Recount implements outbox.Claimed.
func (*Ends) Recount(txn.Claim) {}

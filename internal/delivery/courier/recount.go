package courier

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// maxRecounts is the most recounts that wait in memory. Deliveries beyond it,
// as after a long outage, get no recount.
const maxRecounts = 10_000

// recounts has the deliveries that were made because an earlier one seemed to
// have failed. If the earlier one was only delayed for longer than leases
// allow, the message has two copies, and a recount finds them. The zero value
// is ready.
type recounts struct {
	mu   sync.Mutex
	list []recount // oldest first
}

type recount struct {
	claim txn.Claim
	due   time.Time
}

// next removes and returns the oldest claim, if it is due.
func (rs *recounts) next() (txn.Claim, bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	if len(rs.list) == 0 || time.Now().Before(rs.list[0].due) {
		return txn.Claim{}, false
	}

	c := rs.list[0].claim
	rs.list = rs.list[1:]

	return c, true
}

// recount schedules a count of the message's copies after Timing.RecountAfter, if
// the message was in doubt.
func (d *Courier) recount(c txn.Claim) {
	if !c.IsInDoubt() {
		return
	}
	c.Message.Body = nil // the search does not need it

	d.recounts.mu.Lock()
	defer d.recounts.mu.Unlock()

	if d.index != nil && len(d.recounts.list) < maxRecounts {
		d.recounts.list = append(d.recounts.list, recount{c, time.Now().Add(d.timing.RecountAfter)})
	}
}

// RecountDue counts the copies of all due deliveries. If a broker does not
// answer now, only the count is lost, not a message.
func (d *Courier) RecountDue(ctx context.Context) {
	for c, ok := d.recounts.next(); ok && ctx.Err() == nil; c, ok = d.recounts.next() {
		if !d.health.State(c.Half.Broker).Answers() {
			continue
		}

		counting, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
		copies, err := d.countCopies(counting, c, d.evidence.Indexed(c.Half.Broker))
		cancel()

		switch {
		case txn.ReasonOf(err) == txn.ReasonSearching:
			d.recount(c)
		case err != nil:
			d.log.WarnContext(ctx, "failed to count the copies of a message that was delivered late",
				"id", c.Message.TxID, "error", err)
		default:
			d.reportCopies(ctx, c, copies.Whole)
		}
	}
}

// reportCopies logs and counts copies beyond the first.
func (d *Courier) reportCopies(ctx context.Context, c txn.Claim, n int) {
	if n > 1 {
		d.metrics.DuplicatesSuspected.Add(float64(n - 1))
		d.log.ErrorContext(ctx, "message visible more than once",
			"id", c.Message.TxID, "message_id", c.Message.UniqKey, "copies", n)
	}
}

package claimed

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// Retired knows the brokers that operators have declared gone for good.
type Retired interface {
	// IsRetired reports whether the broker was declared gone, even if it answers.
	IsRetired(broker string) bool
	// IsGone reports whether the broker was declared gone and does not answer.
	IsGone(broker string) bool
	// MoveAll gives claimed rows other queues and releases their leases, like Rows.Reroute. It returns the ids of the rows whose
	// leases were not lost.
	MoveAll(ctx context.Context, moves []txn.Move) (map[string]bool, error)
}

// none implements Retired without any retired broker.
type none struct{}

func (none) IsRetired(string) bool { return false }
func (none) IsGone(string) bool    { return false }

func (none) MoveAll(context.Context, []txn.Move) (map[string]bool, error) { return nil, nil }

// goneForGood is the reason in a transaction's history why its message has left a broker.
func goneForGood(broker string) string { return "broker " + broker + " was declared gone for good" }

// RerouteRetired moves claims whose broker is gone for good to other queues, releases their leases, and returns the other
// claims. Nobody can find out what that broker has executed. If an earlier holder may have made a message visible there, it
// counts as a suspected duplicate; both copies have the same TX_ID. If the broker comes back after all, it asks about its
// half messages, and they are rolled back, because their rows name other messages.
func (d *Deliverer) RerouteRetired(ctx context.Context, claims []txn.Claim, path string) (rest []txn.Claim) {
	var moves []txn.Move
	var left []txn.Claim
	var stuck []txn.Lease
	var why error
	for _, c := range claims {
		if !d.ports.Retired.IsGone(c.Message.Queue.Broker) {
			rest = append(rest, c)
			continue
		}
		route, err := d.ports.Queues.Choose(ctx, c.Message)
		if err != nil {
			stuck, why = append(stuck, c.Lease), err
			continue
		}
		detail := goneForGood(c.Message.Queue.Broker)
		if c.Unsent = c.Unsent || c.Tracked; !c.Unsent {
			detail += "; it may have made the message visible before"
		}
		moves, left = append(moves, txn.Move{Lease: c.Lease, To: route, UniqKey: d.ports.Queues.NewUniqKey(), Why: detail}), append(left, c)
	}
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallWithin)
	defer cancel()
	if len(stuck) > 0 {
		d.log.WarnContext(ctx, "messages of a broker that is gone find no other queue; it is tried again", "messages", len(stuck), "error", why)
		if err := d.ports.Rows.GiveBack(ctx, stuck, d.timing.LongestBackoff, txn.Why(why)); err != nil {
			d.log.WarnContext(ctx, "giving claims back; their leases end by themselves", "claims", len(stuck), "error", err)
		}
	}
	if len(moves) == 0 {
		return rest
	}
	moved, err := d.ports.Retired.MoveAll(ctx, moves)
	if err != nil {
		d.log.WarnContext(ctx, "giving messages of a broker that is gone other queues; it is tried again", "messages", len(moves), "error", err)
		return rest
	}
	suspected := 0
	for i, c := range left {
		if !moved[c.Lease.ID] {
			continue
		}
		if !c.Unsent {
			suspected++
		}
		d.metrics.Deliveries.WithLabelValues(path, "rerouted").Inc()
		d.ports.Wake(txn.Waiting{Topic: c.Message.Topic, Broker: moves[i].To.Queue.Broker, ShardKey: c.Message.ShardKey, Ordered: c.Ordered})
	}
	d.metrics.DuplicatesSuspected.Add(float64(suspected))
	d.log.WarnContext(ctx, "messages of a broker that is gone for good go to other queues", "messages", len(moved), "maybe_visible_there", suspected)
	return rest
}

package courier

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
)

// Deliver makes the messages of claimed rows visible, and returns the ids of
// those that are. Ordered rows must be of one topic, and sorted by key and sequence number.
// The rows behind an undelivered one of their key are given back.
func (d *Courier) Deliver(ctx context.Context, claims []txn.Claim) (visible map[string]bool) {
	if len(claims) == 0 {
		return nil
	}

	visible = make(map[string]bool, len(claims))
	isStuck := func(c txn.Claim) bool { return !visible[c.Lease.ID] }

	var untried []txn.Claim
	for byKey := SplitByKey(d.withoutGone(ctx, claims)); len(byKey) > 0; {
		parts := make([][]txn.Claim, len(byKey))
		for i, rows := range byKey {
			parts[i] = nextPart(rows)
		}

		untried = append(untried, d.deliverParts(ctx, parts, visible)...)

		var rest [][]txn.Claim
		for i, rows := range byKey {
			behind := rows[len(parts[i]):]
			if slices.ContainsFunc(parts[i], isStuck) {
				untried = append(untried, behind...)
			} else if len(behind) > 0 {
				rest = append(rest, behind)
			}
		}
		byKey = rest
	}

	d.GiveBack(ctx, untried, 0, nil)

	return visible
}

// withoutGone returns the claims that can be delivered now. A message whose broker
// is gone for good moves to another queue. Later claims of its key are
// released, because they have to wait for it.
func (d *Courier) withoutGone(ctx context.Context, claims []txn.Claim) (ready []txn.Claim) {
	by := ByResolver
	if claims[0].Outbox && !claims[0].Ordered {
		by = byRelay
	}

	rest := d.RerouteGone(ctx, claims, by)
	if len(rest) == len(claims) {
		return claims
	}

	stay := make(map[string]bool, len(rest))
	for _, c := range rest {
		stay[c.Lease.ID] = true
	}
	hasMoved := func(c txn.Claim) bool { return !stay[c.Lease.ID] }

	var behind []txn.Claim
	for _, rows := range SplitByKey(claims) {
		first := slices.IndexFunc(rows, hasMoved)
		if first < 0 {
			first = len(rows)
		}

		ready = append(ready, rows[:first]...)
		behind = append(behind, slices.DeleteFunc(slices.Clone(rows[first:]), hasMoved)...)
	}

	d.GiveBack(ctx, behind, 0, nil)
	return ready
}

// SplitByKey splits claims into the rows of each ordered key. An unordered row stands alone.
func SplitByKey(claims []txn.Claim) (byKey [][]txn.Claim) {
	start := 0
	for i := 1; i <= len(claims); i++ {
		if i == len(claims) || !claims[i].Ordered || claims[i].Message.ShardKey != claims[start].Message.ShardKey {
			byKey = append(byKey, claims[start:i])
			start = i
		}
	}

	return byKey
}

// nextPart returns the first claims of a key that can be delivered together: to
// the same queue, and all with half messages or all without.
func nextPart(rows []txn.Claim) []txn.Claim {
	n := 1
	for n < len(rows) && rows[n].Outbox == rows[0].Outbox && rows[n].Message.Queue == rows[0].Message.Queue {
		n++
	}

	return rows[:n]
}

// deliverParts delivers parts of different keys at the same time, and adds the
// delivered ids to visible. Rows without half messages are sent together, queue by
// queue. It returns the half messages that it has not tried.
func (d *Courier) deliverParts(ctx context.Context, parts [][]txn.Claim, visible map[string]bool) (untried []txn.Claim) {
	var bodies []txn.Claim
	var halves [][]txn.Claim
	for _, part := range parts {
		if part[0].Outbox {
			bodies = append(bodies, part...)
		} else {
			halves = append(halves, part)
		}
	}

	var g errgroup.Group
	g.SetLimit(MaxParallel)

	var outcomes []Outcome
	g.Go(func() error {
		outcomes = d.SendRows(ctx, bodies)
		return nil
	})

	ended := make([]int, len(halves))
	tried := make([]int, len(halves))
	for i, part := range halves {
		g.Go(func() error {
			// The first parts always begin, so that a busy database cannot keep
			// the courier from finding messages that are visible already.
			if i < MaxParallel || time.Now().Before(part[0].Lease.WriteBefore) {
				ended[i], tried[i] = d.endInOrder(ctx, part)
			}
			return nil
		})
	}
	_ = g.Wait()

	for _, o := range outcomes {
		if o.IsVisible() {
			visible[o.Lease.ID] = true
		}
	}
	for i, part := range halves {
		for _, c := range part[:ended[i]] {
			visible[c.Lease.ID] = true
		}
		untried = append(untried, part[tried[i]:]...)
	}

	return untried
}

// endInOrder makes the half messages of one key visible, one after the other,
// until one fails or the deadline for sending has passed.
func (d *Courier) endInOrder(ctx context.Context, part []txn.Claim) (ended, tried int) {
	for i, c := range part {
		if i > 0 && time.Now().After(c.Lease.WriteBefore) {
			return i, i
		}
		if !d.EndHalf(ctx, c, ByResolver) {
			return i, i + 1
		}
	}

	return len(part), len(part)
}

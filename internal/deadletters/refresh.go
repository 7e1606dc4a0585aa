package deadletters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
)

// This file brings the index up to date.

const (
	// maxConcurrentQueues is the number of one broker's queues that are read at the same time.
	maxConcurrentQueues = 4

	// missingRetention is how long the index keeps the letters of a broker that name
	// servers do not list. If the broker returns later, its letters are open again.
	missingRetention = 7 * 24 * time.Hour
)

// brokerError marks what the brokers do not show. It leaves a gap, and fails no request.
type brokerError struct{ error }

// gaps has the reasons why the index may lack dead letters, by group. The reason of
// the empty name holds for all groups.
type gaps struct {
	mu      sync.Mutex
	reasons map[string]string
}

// add records an error of the brokers, and returns any other error.
func (g *gaps) add(group string, err error) error {
	if _, ok := errors.AsType[brokerError](err); !ok {
		return err
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	g.reasons[group] = cmp.Or(g.reasons[group], err.Error())
	return nil
}

func (g *gaps) groups() []string {
	if g.reasons[""] != "" {
		return nil
	}
	return slices.Sorted(maps.Keys(g.reasons))
}

// detail names no group but the caller's, because a principal may not be allowed to
// know the others.
func (g *gaps) detail() string {
	if len(g.reasons) == 0 {
		return ""
	}
	return slices.Min(slices.Collect(maps.Values(g.reasons)))
}

// refresh updates the index for one group, or for all if the name is empty.
func (s *Service) refresh(ctx context.Context, only string) (*gaps, error) {
	found := &gaps{reasons: make(map[string]string)}

	cursors, err := s.index.Cursors(context.WithoutCancel(ctx), only)
	if err != nil {
		return nil, err
	}

	groups, brokers, err := s.brokers.DeadLetterGroups(ctx)
	if err != nil {
		return found, found.add("", brokerError{err})
	}
	if only != "" { // name servers learn of a new dead-letter topic a moment later
		groups = []string{only}
	}

	byGroup := make(map[string][]Cursor)
	for _, group := range groups {
		byGroup[group] = nil
	}
	for _, c := range cursors {
		byGroup[c.Group] = append(byGroup[c.Group], c)
	}

	r := &refresher{Service: s, found: found, slots: make(map[string]*semaphore.Weighted)}
	for _, broker := range brokers {
		r.slots[broker] = semaphore.NewWeighted(maxConcurrentQueues)
	}

	var reads errgroup.Group
	for group, known := range byGroup {
		reads.Go(func() error {
			if len(known) == 0 {
				return found.add(group, r.refreshNewGroup(ctx, group, only != ""))
			}
			return r.refreshGroup(ctx, group, known)
		})
	}

	return found, reads.Wait()
}

// refresher is one call of refresh. Each broker has slots of its own, so a frozen
// broker holds up no other.
type refresher struct {
	*Service
	found *gaps
	slots map[string]*semaphore.Weighted // by broker; has all that name servers list
}

// inSlot calls ask in one of the broker's slots. Once ctx has ended, it waits for none,
// because ask then fails at once, with the error that users see.
func (r *refresher) inSlot(ctx context.Context, broker string, ask func() error) error {
	if r.slots[broker].Acquire(ctx, 1) == nil {
		defer r.slots[broker].Release(1)
	}
	return ask()
}

// refreshNewGroup refreshes a group without a cursor as soon as one broker shows that
// it has offsets in a configured topic. So the dead letters of other applications are
// not read. A group without any offsets counts only if the caller has named it.
func (r *refresher) refreshNewGroup(ctx context.Context, group string, isNamed bool) error {
	var isOwn, hasOffsets atomic.Bool
	var asks, reads errgroup.Group

	for broker := range r.slots {
		asks.Go(func() error {
			return r.inSlot(ctx, broker, func() error {
				topics, err := r.brokers.SubscribedTopics(ctx, Queue{group, broker})
				if err != nil && r.IsForeignBroker(broker) {
					return nil
				}

				if len(topics) > 0 {
					hasOffsets.Store(true)
				}
				if slices.ContainsFunc(topics, r.isOwnTopic) && !isOwn.Swap(true) {
					reads.Go(func() error { return r.refreshGroup(ctx, group, nil) })
				}
				return err
			})
		})
	}
	err := asks.Wait()

	unknown := fmt.Errorf("no broker knows a group %s in txsvc's topics, so check its name, or let it read first", group)
	switch {
	case isOwn.Load():
		return reads.Wait()
	case err != nil && !r.IsForeign(group):
		return brokerError{err}
	case !isNamed:
		return nil
	case err != nil: // nobody has granted a right on a misspelled name
		return brokerError{fmt.Errorf("%w; %w", unknown, err)}
	case hasOffsets.Load():
		return brokerError{unknown}
	}

	if err := r.refreshGroup(ctx, group, nil); err != nil {
		return err
	}

	cursors, err := r.index.Cursors(context.WithoutCancel(ctx), group)
	if err != nil || len(cursors) > 0 || r.IsListed(group) {
		return err
	}
	return brokerError{unknown}
}

func (s *Service) isOwnTopic(topic string) bool { return slices.Contains(s.topics, topic) }

// refreshGroup asks all brokers, because an orderly consumer sends a dead letter to
// any of them.
func (r *refresher) refreshGroup(ctx context.Context, group string, known []Cursor) error {
	cursors := make(map[string]Cursor)
	for broker := range r.slots {
		cursors[broker] = Cursor{Queue: Queue{group, broker}}
	}
	for _, c := range known {
		cursors[c.Broker] = c
	}

	var reads errgroup.Group
	for broker, c := range cursors {
		reads.Go(func() error {
			if r.slots[broker] == nil {
				return r.found.add(group, r.noteMissing(context.WithoutCancel(ctx), c))
			}
			return r.found.add(group, r.inSlot(ctx, broker, func() error { return r.refreshQueue(ctx, c) }))
		})
	}

	return reads.Wait()
}

// noteMissing handles a queue whose broker is down, or gone for good.
func (s *Service) noteMissing(ctx context.Context, c Cursor) error {
	if c.MissingSince.IsZero() {
		c.MissingSince = time.Now()
		if err := s.index.Add(ctx, c, nil, false); err != nil {
			return err
		}
	}

	switch {
	case time.Since(c.MissingSince) > missingRetention:
		return s.index.Drop(ctx, c)
	case s.IsRetired(c.Broker):
		return nil
	default:
		return brokerError{fmt.Errorf("broker %s has dead letters, and the name servers do not list it", c.Broker)}
	}
}

// refreshQueue reads what has changed since the cursor was stored. Without a change,
// that is one request to the broker.
func (s *Service) refreshQueue(ctx context.Context, known Cursor) error {
	storeCtx := context.WithoutCancel(ctx) // keeps what was read

	now, err := s.brokers.DeadLetterBounds(ctx, known.Queue)
	switch {
	case err != nil && known.End == 0 && s.IsForeignBroker(known.Broker):
		return nil
	case err != nil:
		return brokerError{err}
	case now.First >= now.End && known.End == 0:
		return nil
	case now.First >= now.End:
		return s.index.Drop(storeCtx, known)
	}

	isIntact, err := s.isIntact(ctx, known, now)
	if err != nil {
		return brokerError{err}
	}

	// After a loss, other letters can have the known offsets, so all are read again.
	c := Cursor{Queue: known.Queue, Bounds: Bounds{First: now.First, End: now.First}}
	if isIntact {
		c.End = known.End
		c.LastAt = known.LastAt
	}

	if now.First > known.First {
		if err := s.index.Trim(storeCtx, c.Queue, now.First); err != nil {
			return err
		}
	}

	hasChanged := c.First != known.First || c.End != known.End || !known.MissingSince.IsZero()
	if hasChanged && known.End > 0 {
		if err := s.index.Add(storeCtx, c, nil, !isIntact); err != nil {
			return err
		}
	}

	return s.readUntil(ctx, c, now.End)
}

// isIntact reports whether the broker still has the last letter that the index knows.
// A broker loses only the end of its log, so it then has the earlier letters, too.
func (s *Service) isIntact(ctx context.Context, known Cursor, now Bounds) (bool, error) {
	switch {
	case known.End <= now.First || known.End > now.End:
		return false, nil
	case known.End == now.End:
		return known.LastAt.Equal(now.LastAt), nil
	}

	letters, _, err := s.brokers.ReadDeadLetters(ctx, known.Queue, known.End-1)
	return len(letters) > 0 && letters[0].DeadAt.Equal(known.LastAt), err
}

// readUntil adds the letters from the cursor's end to the offset end.
func (s *Service) readUntil(ctx context.Context, c Cursor, end int64) error {
	for hasRead := false; c.End < end; hasRead = true {
		letters, next, err := s.brokers.ReadDeadLetters(ctx, c.Queue, c.End)
		switch {
		case err != nil && hasRead && ctx.Err() != nil:
			return brokerError{fmt.Errorf("txsvc is still reading the dead letters of broker %s; ask again", c.Broker)}
		case err != nil:
			return brokerError{err}
		case next <= c.End:
			return brokerError{fmt.Errorf("broker %s does not show its dead letter at offset %d", c.Broker, c.End)}
		}

		c.End = next
		if len(letters) > 0 {
			c.LastAt = letters[len(letters)-1].DeadAt
		}
		if err := s.index.Add(context.WithoutCancel(ctx), c, letters, false); err != nil {
			return err
		}
	}

	return nil
}

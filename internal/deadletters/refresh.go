package deadletters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file brings the index up to date.

const (
	// maxConcurrentGroups is the number of groups whose queues are read at the same time.
	maxConcurrentGroups = 4

	// missingRetention is how long the index keeps the letters of a broker that name
	// servers do not list. If the broker returns later, its letters are open again.
	missingRetention = 7 * 24 * time.Hour
)

// brokerError marks an error of Brokers, which leaves a gap and fails no request.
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

// detail names no group, because a principal may not be allowed to know it.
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

	var reads errgroup.Group
	reads.SetLimit(maxConcurrentGroups)
	for group, known := range byGroup {
		reads.Go(func() error {
			if len(known) == 0 {
				if isOwn, err := s.readsOwnTopic(ctx, group, brokers, only != ""); !isOwn {
					return found.add(group, err)
				}
			}
			return s.refreshGroup(ctx, group, brokers, known, found)
		})
	}

	return found, reads.Wait()
}

// readsOwnTopic reports whether the group has offsets in a configured topic, so that
// the dead letters of other applications are not read. A group without any offsets
// counts only if the caller has named it.
func (s *Service) readsOwnTopic(ctx context.Context, group string, brokers []string, isNamed bool) (bool, error) {
	topics := make([][]string, len(brokers))

	var reads errgroup.Group
	for i, broker := range brokers {
		reads.Go(func() (err error) {
			topics[i], err = s.brokers.SubscribedTopics(ctx, Queue{group, broker})
			if err != nil && s.IsForeignBroker(broker) {
				return nil
			}
			return err
		})
	}
	err := reads.Wait()

	all := slices.Concat(topics...)
	switch {
	case slices.ContainsFunc(all, func(topic string) bool { return slices.Contains(s.topics, topic) }):
		return true, nil
	case err != nil && !isNamed && s.IsForeign(group):
		return false, nil
	case err != nil:
		return false, brokerError{err}
	default:
		return isNamed && len(all) == 0, nil
	}
}

// refreshGroup asks all brokers, because an orderly consumer sends a dead letter to
// any of them.
func (s *Service) refreshGroup(ctx context.Context, group string, brokers []string, known []Cursor, found *gaps) error {
	cursors := make(map[string]Cursor)
	for _, broker := range brokers {
		cursors[broker] = Cursor{Queue: Queue{group, broker}}
	}
	for _, c := range known {
		cursors[c.Broker] = c
	}

	var reads errgroup.Group
	for broker, c := range cursors {
		reads.Go(func() error {
			if !slices.Contains(brokers, broker) {
				return found.add(group, s.noteMissing(context.WithoutCancel(ctx), c))
			}
			return found.add(group, s.refreshQueue(ctx, c))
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

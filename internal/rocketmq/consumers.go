package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads the offsets of consumer groups. It changes no offset.

// maxConcurrentOffsetReads is the number of queues of one broker whose offsets
// are read at the same time.
const maxConcurrentOffsetReads = 8

// Consumption returns the offset of a delivered message, and those of the
// topic's consumer groups in its queue. It returns when ctx ends.
func (ix *Index) Consumption(ctx context.Context, topic string, q txn.Queue, uniqKey string) (c txn.Consumption) {
	groups, err := ix.listGroups(ctx, topic, q.Broker)
	if err != nil {
		return txn.Consumption{Detail: describeReadError(q.Broker, "the consumer groups", err)}
	}

	found, err := ix.findInIndex(ctx, topic, q, uniqKey, time.Time{})
	switch {
	case len(found.offsets) > 0:
		c.Offset = &found.offsets[0]
	case err != nil:
		c.Detail = describeReadError(q.Broker, "the message", err)
	default:
		c.Detail = "broker " + q.Broker +
			" does not find the message: it has deleted or lost the message, or its index lacks it"
	}

	c.Groups, err = ix.readOffsets(ctx, topic, q, groups)
	c.Detail = cmp.Or(c.Detail, describeReadError(q.Broker, "the offsets of all groups", err))

	if len(groups) > 0 {
		c.GaveUp = ix.findGivenUp(ctx, groups, uniqKey)
	}

	return c
}

// Lags returns the lag of each consumer group of the topic in the queues, which
// must be sorted. It asks all brokers at the same time, and returns when ctx
// ends.
func (ix *Index) Lags(ctx context.Context, topic string, queues []txn.Queue) txn.Lags {
	byBroker := make(map[string][]txn.Queue)
	for _, q := range queues {
		byBroker[q.Broker] = append(byBroker[q.Broker], q)
	}

	brokers := slices.Sorted(maps.Keys(byBroker))
	details := make([]string, len(brokers))
	sum := &lagSum{groups: make(map[string]txn.GroupLag)}

	var wg sync.WaitGroup
	for i, broker := range brokers {
		wg.Go(func() { details[i] = ix.addLags(ctx, topic, byBroker[broker], sum) })
	}
	wg.Wait()

	details = slices.DeleteFunc(details, func(d string) bool { return d == "" })
	lags := txn.Lags{Detail: strings.Join(details, "; ")}
	for _, name := range slices.Sorted(maps.Keys(sum.groups)) {
		group := sum.groups[name]
		slices.SortFunc(group.Queues, func(a, b txn.QueueLag) int { return a.Queue.Compare(b.Queue) })
		lags.Groups = append(lags.Groups, group)
	}

	return lags
}

// addLags reads the queues of one broker. It returns why some offsets are
// missing, or "".
func (ix *Index) addLags(ctx context.Context, topic string, queues []txn.Queue, sum *lagSum) string {
	broker := queues[0].Broker
	groups, err := ix.listGroups(ctx, topic, broker)
	if err != nil || len(groups) == 0 {
		return describeReadError(broker, "the consumer groups", err)
	}

	var g errgroup.Group
	g.SetLimit(maxConcurrentOffsetReads)
	for _, q := range queues {
		g.Go(func() error {
			offsets, offsetsErr := ix.readOffsets(ctx, topic, q, groups)
			end, err := ix.remote.Reader().MaxOffset(ctx, broker, topic, q.ID)
			if err != nil {
				return err
			}

			sum.add(q, end, offsets)
			return offsetsErr
		})
	}

	return describeReadError(broker, "the offsets of all groups", g.Wait())
}

// lagSum collects the lags of groups from several queues at the same time.
type lagSum struct {
	mu     sync.Mutex
	groups map[string]txn.GroupLag
}

func (s *lagSum) add(q txn.Queue, end int64, offsets []txn.GroupOffset) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, at := range offsets {
		group := s.groups[at.Group]
		group.Group = at.Group
		group.Detail = cmp.Or(group.Detail, at.Detail)
		if at.Offset != nil {
			group.Queues = append(group.Queues, txn.QueueLag{Queue: q, Offset: *at.Offset, Lag: max(0, end-*at.Offset)})
		}
		s.groups[at.Group] = group
	}
}

// GroupOffsets returns the position of each consumer group in the queue; see
// repair.Consumers.
func (ix *Index) GroupOffsets(ctx context.Context, topic string, q txn.Queue) ([]txn.GroupOffset, error) {
	groups, err := ix.listGroups(ctx, topic, q.Broker)
	if isDenial(err) {
		return []txn.GroupOffset{{Denied: true, Detail: describeReadError(q.Broker, "the consumer groups", err)}}, nil
	}
	if err != nil {
		return nil, QueryError(err, "listing consumer groups")
	}

	for i := range groups {
		if err := ix.readOffset(ctx, topic, q, &groups[i]); err != nil && !isDenial(err) {
			return nil, QueryError(err, "reading a consumer group's offset")
		}
	}

	return groups, nil
}

// TopicGroups sums up the topic's consumer groups at the broker, with one request
// for the topic and one for each group; see repair.Consumers.
func (ix *Index) TopicGroups(ctx context.Context, topic, broker string) (txn.TopicGroups, error) {
	names, err := ix.remote.Reader().Groups(ctx, broker, topic)
	if isDenial(err) {
		return txn.TopicGroups{Exist: true}, nil
	}
	if err != nil {
		return txn.TopicGroups{}, QueryError(err, "listing consumer groups")
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == recoveryGroup })

	var isAhead atomic.Bool
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentOffsetReads)
	for _, name := range names {
		g.Go(func() error {
			found, err := ix.mayBeAhead(ctx, topic, broker, name)
			if found {
				isAhead.Store(true)
			}
			return err
		})
	}

	err = g.Wait()
	return txn.TopicGroups{Exist: len(names) > 0, MayBeAhead: isAhead.Load()}, err
}

// mayBeAhead reports whether the group's offsets in single queues are worth a look.
func (ix *Index) mayBeAhead(ctx context.Context, topic, broker, group string) (bool, error) {
	queues, err := ix.remote.Reader().Positions(ctx, broker, group, topic)
	switch {
	case remoting.IsForbidden(err): // single offsets need the same rights
		return false, nil
	case isDenial(err): // the broker can fail to read the message at an offset beyond the end
		return true, nil
	case err != nil:
		return false, QueryError(err, "reading a consumer group's offsets")
	}

	return slices.ContainsFunc(queues, func(q remoting.QueuePosition) bool { return q.Offset > q.End }), nil
}

// HasHiddenConsumer reports whether a group pulls without a connection; see
// repair.Consumers.
func (ix *Index) HasHiddenConsumer(ctx context.Context, t *txn.Truncation, group string) (bool, error) {
	broker := t.Queue.Broker
	isSubscribed, err := ix.remote.Reader().IsSubscribed(ctx, broker, group, t.Topic)
	if err != nil && !isDenial(err) {
		return false, QueryError(err, "reading a consumer group's subscription")
	}
	if !isSubscribed {
		return false, nil
	}

	// The subscription may be that of a consumer that has just connected.
	state, err := ix.remote.Reader().GroupState(ctx, broker, group)
	if err != nil && !isDenial(err) {
		return false, QueryError(err, "reading a consumer group's connections")
	}

	return err == nil && len(state.Clients) == 0, nil
}

// isDenial reports whether the broker has refused a request, and would refuse a
// retry, too.
func isDenial(err error) bool {
	answer, answered := errors.AsType[*remoting.BrokerError](err)
	return answered && answer.Code != remoting.CodeSystemBusy && answer.Code != remoting.CodeGoAway
}

// listGroups returns the topic's consumer groups at the broker, sorted, without
// offsets. It leaves out the service's own group.
func (ix *Index) listGroups(ctx context.Context, topic, broker string) ([]txn.GroupOffset, error) {
	names, err := ix.remote.Reader().Groups(ctx, broker, topic)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)

	var groups []txn.GroupOffset
	for _, name := range names {
		if name == recoveryGroup {
			continue
		}

		state, err := ix.remote.Reader().GroupState(ctx, broker, name)
		if err != nil && !isDenial(err) {
			return nil, err
		}
		groups = append(groups, txn.GroupOffset{
			Group:        name,
			Consumers:    state.Clients,
			Broadcasting: state.Broadcasting,
			// rocketmq-client-go 2.1.2 stores the offset of a reset 10 s later. Doing so for
			// one queue erases the unsent offsets of its other queues.
			DropsResets: slices.Contains(state.Languages, "GO"),
		})
	}

	return groups, nil
}

// readOffsets returns a copy of the groups with their offsets, and the first error.
func (ix *Index) readOffsets(
	ctx context.Context, topic string, q txn.Queue, groups []txn.GroupOffset,
) ([]txn.GroupOffset, error) {
	groups = slices.Clone(groups)

	var first error
	for i := range groups {
		first = cmp.Or(first, ix.readOffset(ctx, topic, q, &groups[i]))
	}

	return groups, first
}

// readOffset sets the group's offset, or the reason why it is not known.
func (ix *Index) readOffset(ctx context.Context, topic string, q txn.Queue, group *txn.GroupOffset) error {
	if group.Broadcasting {
		group.Detail = "the group is broadcasting, so only its consumers know their offsets"
		return nil
	}

	offset, err := ix.remote.Reader().ConsumerOffset(ctx, q.Broker, group.Group, topic, q.ID)
	switch {
	case err == nil:
		group.Offset = &offset
	case remoting.IsCode(err, remoting.CodeQueryNotFound):
		group.Detail = "the group has no offset in queue " + q.String()
	default:
		group.Detail = describeReadError(q.Broker, "the offsets of this group", err)
		group.Denied = isDenial(err)
		return err
	}

	return nil
}

// describeReadError says, for users, why something could not be read from a
// broker. It is empty without an error.
func describeReadError(broker, what string, err error) string {
	answer, answered := errors.AsType[*remoting.BrokerError](err)
	switch {
	case err == nil:
		return ""
	case !answered:
		return "broker " + broker + " does not answer"
	case answer.Code == remoting.CodeNoPermission:
		return "the service's user lacks the right to read " + what + " at broker " + broker
	default:
		return "broker " + broker + " does not show " + what + ": " + describeAnswer(answer)
	}
}

package publisher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// sharedRoundSize is the number of messages that the topics of a round share. A
	// topic with more has a backlog.
	sharedRoundSize = 1000
	// minPerTopic is the number of messages that each topic may have in a round,
	// however many topics there are.
	minPerTopic = 32
	// backlogRoundSize is the number of messages in a round of one topic.
	backlogRoundSize = worker.MaxBacklogStep
	// allBacklogsSize is the number of messages that the rounds of all backlogs share,
	// so that the memory lets many of them wait for their brokers at the same time.
	allBacklogsSize = 6 * backlogRoundSize
	// maxRoundWait is how long the topics of a round wait for one that takes longer, and
	// the next poll for the round.
	maxRoundWait = 50 * time.Millisecond
)

// round is the way in which published messages leave. It takes a batch of each of
// its topics, sends the batches, and stores the results.
//
// Usually, all topics with messages share a round and its database transactions. So a
// message costs about the same whether it has its own topic or not. A topic with a
// backlog or an obstacle gets rounds of its own, so that it delays no other topic.
type round struct {
	pub      *Publisher
	topics   []string
	limit    int // messages of each topic
	isShared bool
	permit   *worker.Permit // nil: the round sends no backlog

	// These are set when the messages are taken.
	backlogged []string // the topics with further messages
	isBlocked  bool     // the round's own topic cannot be read, or has no queue
}

// startRound starts a shared round. It returns the number of its messages, or 0 if
// the round goes on after maxRoundWait.
func (pub *Publisher) startRound(ctx context.Context, topics []string) (messages int) {
	r := &round{pub: pub, isShared: true}
	for _, topic := range topics {
		if pub.obstacles.has(topic) {
			pub.scheduler.Wake(pub, txn.Group{Topic: topic})
		} else if pub.canSend(topic) {
			pub.sharing.Store(topic, true)
			r.topics = append(r.topics, topic)
		}
	}
	if len(r.topics) == 0 {
		return 0
	}
	r.limit = max(sharedRoundSize/len(r.topics), minPerTopic)

	done := make(chan int, 1)
	late := time.NewTimer(maxRoundWait)
	defer late.Stop()
	pub.scheduler.Go(func() {
		taken, _ := r.run(ctx)
		done <- taken
	})

	select {
	case messages = <-done:
	case <-late.C:
	}

	return messages
}

// Step runs a round of one topic, and reports whether there may be more messages.
func (pub *Publisher) Step(ctx context.Context, g txn.Group) (more bool) {
	if !pub.canSend(g.Topic) {
		return false
	}

	r := &round{pub: pub, topics: []string{g.Topic}}
	hasObstacle := pub.obstacles.has(g.Topic)
	if !hasObstacle || pub.obstacles.hasMore(g.Topic) {
		var err error
		if r.permit, err = pub.backlogs.Admit(ctx); err != nil {
			return false
		}
	}
	if hasObstacle { // its read may take long
		r.permit.FreeSlot()
	}

	share := allBacklogsSize / max(len(pub.scheduler.Running(pub)), 1)
	r.limit = min(pub.obstacles.limit(g.Topic), max(share, courier.MaxBatchCount))
	_, removed := r.run(ctx)
	r.permit.End()

	if r.isBlocked {
		pause.For(ctx, pub.timing.FirstBackoff)
	}

	return len(r.backlogged) > 0 && removed > 0
}

// run returns how many messages the round has taken, and how many of them have left
// txsvc.published.
func (r *round) run(running context.Context) (messages, removed int) {
	memory := r.pub.memory.Share()
	defer memory.Free()
	if running.Err() != nil || memory.Wait(running, txn.PublishedBytes) != nil {
		return 0, 0
	}

	ctx := context.WithoutCancel(running) // messages that were taken have to be finished
	began := time.Now()
	taken := r.take(ctx)
	memory.Keep(taken.Bytes)

	for _, list := range taken.ByTopic {
		messages += len(list)
	}
	r.permit.EndRead(messages, taken.Bytes)

	var batches []*batch
	sent := make(chan *batch, len(taken.ByTopic))
	for _, list := range taken.ByTopic {
		b := &batch{taken: list, began: began, writeBefore: taken.WriteBefore, isPrompt: r.isShared}
		batches = append(batches, b)

		go func() {
			r.pub.send(ctx, b)
			sent <- b
		}()
	}

	var finishing sync.WaitGroup
	for left := len(batches); left > 0; {
		together := gather(sent, left)
		left -= len(together)
		finishing.Go(func() { r.finish(ctx, together) })
	}
	finishing.Wait()

	for _, b := range batches {
		if b.isStored {
			removed += len(b.visible) + len(b.moved)
		}
	}
	r.pub.countRemoved(removed, len(r.backlogged) == 0)

	return messages, removed
}

// take takes the messages, and lets the topics leave that have none.
func (r *round) take(ctx context.Context) txn.Taken {
	pub := r.pub
	routing, cancel := context.WithTimeout(ctx, pub.timing.ReplyTimeout)
	defer cancel()

	hasQueues := true
	taken, err := pub.store.TakePublished(ctx, r.topics, r.limit, func(all []txn.Publication) {
		r.permit.FreeSlot() // the router may ask a name server or a proxy
		hasQueues = pub.route(routing, all[0].Message.Topic, all)
	})
	r.backlogged = taken.More

	switch {
	case err != nil && r.isShared: // only the topic with the cause should wait
		pub.log.DebugContext(ctx, "failed to take published messages; retrying each topic alone", "error", err)
		r.backlogged = r.topics
	case err != nil:
		r.isBlocked = true
		if isNew := pub.obstacles.shrink(r.topics[0], r.limit); isNew {
			pub.log.WarnContext(ctx, "failed to read published messages from the database; "+
				"retrying with smaller batches",
				"topic", r.topics[0], "error", err)
		}
	case !r.isShared:
		r.isBlocked = !hasQueues
		pub.obstacles.grow(r.topics[0], len(taken.More) > 0)
	}

	stays := make(map[string]bool, len(taken.ByTopic))
	for _, list := range taken.ByTopic {
		stays[list[0].Message.Topic] = true
	}
	for _, topic := range r.topics {
		if !stays[topic] {
			r.leave(topic)
		}
	}

	return taken
}

// gather waits for one batch, and then up to maxRoundWait for the others that are left.
func gather(sent <-chan *batch, left int) []*batch {
	together := []*batch{<-sent}
	late := time.NewTimer(maxRoundWait)
	defer late.Stop()

	for len(together) < left {
		select {
		case b := <-sent:
			together = append(together, b)
		case <-late.C:
			return together
		}
	}

	return together
}

// finish stores the results of the batches in one transaction, and ends the round for
// their topics. After an error, each topic tries alone.
func (r *round) finish(ctx context.Context, batches []*batch) {
	if len(batches) > 1 {
		together, cancel := context.WithTimeout(ctx, r.pub.timing.LeaseUpdateTimeout) // leaves time for the tries alone
		_ = r.pub.storeResults(together, batches...)
		cancel()
	}

	var ending sync.WaitGroup
	for _, b := range batches {
		ending.Go(func() {
			if !b.isStored {
				r.pub.storeAlone(ctx, b, r.permit)
			}
			if b.isStored && b.late != nil {
				r.pub.scheduler.Go(func() { r.pub.storeLate(ctx, b) })
			}

			r.leave(b.topic())
		})
	}
	ending.Wait()
}

// leave ends a shared round for a topic. A topic with a backlog goes on alone.
func (r *round) leave(topic string) {
	if !r.isShared {
		return
	}

	if slices.Contains(r.backlogged, topic) {
		r.pub.scheduler.Wake(r.pub, txn.Group{Topic: topic})
	}
	r.pub.sharing.Delete(topic)
}

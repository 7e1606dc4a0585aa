package publisher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// roundSize is the number of messages that the topics of a round share. A
	// topic with more has a backlog.
	roundSize = 1000
	// minPerTopic is the number of messages that each topic may have in a round,
	// however many topics there are.
	minPerTopic = 32
	// maxRoundWait is how long the topics of a round wait for a slow one, and
	// the next poll for the round.
	maxRoundWait = 50 * time.Millisecond
)

// round has topics that share the database transactions in which their messages
// are taken and archived. So a message costs about the same whether it has its
// own topic or not. A topic leaves the rounds for its own batches while it has
// a backlog or a stall.
type round struct {
	pub        *Publisher
	backlogged []string // the topics with a backlog
}

// sentBatch is a batch whose messages were sent, but not archived.
type sentBatch struct {
	*batch
	sent []txn.Publication
}

// startRound starts a round for the topics. It returns the number of its messages,
// or 0 if the round goes on after maxRoundWait.
func (pub *Publisher) startRound(ctx context.Context, topics []string) (messages int) {
	var sharing []string
	for _, topic := range topics {
		if pub.stalls.has(topic) {
			pub.scheduler.Wake(pub, txn.Group{Topic: topic})
		} else if pub.canSend(topic) {
			pub.inRounds.Store(topic, true)
			sharing = append(sharing, topic)
		}
	}
	if len(sharing) == 0 {
		return 0
	}

	done := make(chan int, 1)
	late := time.NewTimer(maxRoundWait)
	defer late.Stop()
	pub.scheduler.Go(func() { done <- (&round{pub: pub}).run(ctx, sharing) })

	select {
	case messages = <-done:
	case <-late.C:
	}

	return messages
}

// run takes, sends and archives the first messages of the topics, and returns
// their number.
func (r *round) run(running context.Context, topics []string) (messages int) {
	memory := r.pub.memory.Share()
	defer memory.Free()
	if memory.Wait(running, txn.PublishedBytes) != nil {
		return 0
	}

	ctx := context.WithoutCancel(running) // messages that were taken have to be finished
	began := time.Now()
	taken := r.take(ctx, topics)
	memory.Keep(taken.Bytes)

	ended := make(chan sentBatch, len(taken.ByTopic))
	for _, list := range taken.ByTopic {
		messages += len(list)
		go func() {
			b := &batch{taken: list, began: began, writeBefore: taken.WriteBefore, isPrompt: true}
			a := newArchive(r.pub.store)
			r.pub.sendInParts(ctx, b, a)
			ended <- sentBatch{b, a.wait()}
		}()
	}

	var finishing sync.WaitGroup
	for left := len(taken.ByTopic); left > 0; {
		wave := nextWave(ended, left)
		left -= len(wave)
		finishing.Go(func() { r.finishTogether(ctx, wave) })
	}
	finishing.Wait()

	return messages
}

// take takes the messages, and lets the topics leave that have none. After an
// error each topic tries alone, so that only the topic with the cause waits.
func (r *round) take(ctx context.Context, topics []string) txn.Taken {
	routing, cancel := context.WithTimeout(ctx, r.pub.timing.ReplyTimeout)
	defer cancel()

	limit := max(roundSize/len(topics), minPerTopic)
	taken, err := r.pub.store.TakePublished(ctx, topics, limit, func(all []txn.Publication) {
		r.pub.route(routing, all[0].Message.Topic, all)
	})
	r.backlogged = taken.More
	if err != nil {
		r.pub.log.DebugContext(ctx, "failed to take published messages; retrying each topic alone", "error", err)
		r.backlogged = topics
	}

	stays := make(map[string]bool, len(taken.ByTopic))
	for _, list := range taken.ByTopic {
		stays[list[0].Message.Topic] = true
	}
	for _, topic := range topics {
		if !stays[topic] {
			r.leave(topic)
		}
	}

	return taken
}

// nextWave waits for one batch, and then up to maxRoundWait for the others
// that are left.
func nextWave(ended <-chan sentBatch, left int) []sentBatch {
	wave := []sentBatch{<-ended}
	late := time.NewTimer(maxRoundWait)
	defer late.Stop()

	for len(wave) < left {
		select {
		case b := <-ended:
			wave = append(wave, b)
		case <-late.C:
			return wave
		}
	}

	return wave
}

// finishTogether stores the results of the batches in one transaction. After an
// error each topic tries alone.
func (r *round) finishTogether(ctx context.Context, wave []sentBatch) {
	var topics []string
	var sent []txn.Publication
	var moved []txn.Moved
	for _, b := range wave {
		topics = append(topics, b.topic())
		sent = append(sent, b.sent...)
		moved = append(moved, b.moved...)
	}

	together, cancel := context.WithTimeout(ctx, r.pub.timing.LeaseUpdateTimeout) // leaves time for the tries alone
	err := r.pub.store.FinishPublished(together, topics, sent, time.Now(), moved)
	cancel()

	r.pub.noteRemoved(len(sent)+len(moved), len(r.backlogged) == 0)
	if err == nil {
		r.pub.wakeMoved(moved)
		for _, b := range wave {
			r.end(ctx, b.batch, true)
		}
		return
	}

	var alone sync.WaitGroup
	for _, b := range wave {
		alone.Go(func() { r.end(ctx, b.batch, r.pub.finish(ctx, b.batch, b.sent)) })
	}
	alone.Wait()
}

// end ends the round for a batch. isStored says whether the database has its results.
func (r *round) end(ctx context.Context, b *batch, isStored bool) {
	if isStored && b.late != nil {
		r.pub.scheduler.Go(func() { r.pub.settleLate(ctx, b) })
	}
	r.leave(b.topic())
}

// leave ends the round for a topic.
func (r *round) leave(topic string) {
	if slices.Contains(r.backlogged, topic) {
		r.pub.scheduler.Wake(r.pub, txn.Group{Topic: topic})
	}
	r.pub.inRounds.Delete(topic)
}

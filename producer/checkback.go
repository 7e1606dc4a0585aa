package producer

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// checkbackTimeout bounds a listener's answer to a check-back: the broker has
	// asked again by then.
	checkbackTimeout = 30 * time.Second
	// givenUpInterval is the interval at which brokers are asked for half messages
	// that they have given up.
	givenUpInterval = 30 * time.Second
)

// checkback answers a broker that asks about a half message, or leaves the
// question open: the broker asks again.
func (p *Producer) checkback(ctx context.Context, m txn.Message, half txn.Half) {
	if m.IsProbe() {
		p.rollBack(ctx, half)
		return
	}

	if p.deliveries.renew(m, half) {
		return
	}

	switch p.resolve(ctx, m, half) {
	case alreadyVisible:
		p.endBesideVisible(ctx, m, half)
	case rolledBack:
		p.rollBackAsked(ctx, m, half)
	case undecided, delivering:
	}
}

// endBesideVisible ends a half message whose queue shows a message with its id.
// Usually that message is its own commit. But the producer sends only one half
// message with each id, so another time of sending proves that somebody has
// passed the visible message on; see txn.PassedOnAdvice.
func (p *Producer) endBesideVisible(ctx context.Context, m txn.Message, half txn.Half) {
	ctx, cancel := context.WithTimeout(ctx, checkbackTimeout)
	defer cancel()

	sentAt, err := p.mq.CommittedHalves(ctx, m)
	switch {
	case err != nil: // a rollback could lose somebody's message, so the broker has to ask again
	case len(sentAt) == 0:
		p.rollBackAsked(ctx, m, half)
	case slices.ContainsFunc(sentAt, half.StoredAt.Equal):
		p.rollBack(ctx, half)
	default:
		p.commitPassedOn(ctx, m, half)
	}
}

func (p *Producer) commitPassedOn(ctx context.Context, m txn.Message, half txn.Half) {
	_, err := p.passedOn.Commit(m, half, p.timing.Lease(), func() error {
		return p.mq.End(ctx, half, txn.DecisionCommit, time.Now().Add(p.timing.WriteTimeout))
	})
	if err != nil {
		p.log.WarnContext(ctx, "failed to commit a message that was passed on; the broker asks again",
			"message_id", half.UniqKey, "topic", m.Topic, "advice", txn.PassedOnAdvice, "error", err)
	}
}

// rollBackAsked rolls back the half message of a check-back, and warns if it may
// be somebody else's copy.
func (p *Producer) rollBackAsked(ctx context.Context, m txn.Message, half txn.Half) {
	if half.MayBePassedOn() {
		p.log.WarnContext(ctx, "rolling back a half message that somebody may have passed on",
			"message_id", half.UniqKey, "topic", m.Topic, "advice", txn.PassedOnAdvice)
	}

	p.rollBack(ctx, half)
}

// resolution is the result of asking the listener about a half message.
type resolution int

const (
	undecided      resolution = iota // the question has to be asked again
	rolledBack                       // the transaction is rolled back
	alreadyVisible                   // the transaction has committed, and the queue has a message with its id
	delivering                       // a delivery has taken the message over
)

// resolve asks the listener about a half message, and starts a delivery if the
// transaction has committed.
func (p *Producer) resolve(ctx context.Context, m txn.Message, half txn.Half) resolution {
	if _, running := p.running.Load(half.UniqKey); running {
		return undecided
	}

	ctx, cancel := context.WithTimeout(ctx, checkbackTimeout)
	defer cancel()

	state, _ := p.callListener(ctx, func() State { return p.listener.CheckLocalTransaction(ctx, toPublicMessage(&m)) })
	p.log.InfoContext(ctx, "check-back answered", "message_id", half.UniqKey, "answer", state.String())

	switch {
	case state == Rollback:
		return rolledBack
	case state != Commit:
		return undecided
	case p.indexShowsVisible(ctx, m, txn.NoHalf, half.StoredAt): // a commit can cross the broker's scan
		return alreadyVisible
	}

	d := p.deliveries.newDelivery(m, half, half.StoredAt)
	d.leaseEnd = d.leaseEnd.Add(p.timing.Lease()) // the sender may be committing without a claim
	if !p.deliveries.start(d) {
		return undecided
	}
	return delivering
}

// recoverGivenUp resolves the half messages that brokers have given up, because
// no program of the group answered their check-backs in time. It runs until ctx
// ends.
func (p *Producer) recoverGivenUp(ctx context.Context) {
	cursors := make(map[string]rocketmq.GivenUpCursor)
	failing := make(map[string]bool)
	pause.Every(ctx, givenUpInterval, nil, func(ctx context.Context) {
		for _, broker := range p.mq.Brokers() {
			cursor := cursors[broker]
			err := p.mq.ReadGivenUp(ctx, broker, &cursor, func(m txn.Message, sent time.Time) bool {
				half := txn.Half{
					UniqKey:         m.UniqKey,
					Broker:          broker,
					CommitLogOffset: txn.NoHalf,
					QueueOffset:     txn.NoHalf,
					StoredAt:        sent,
				}
				return p.resolve(ctx, m, half) != undecided
			})

			if err != nil && !failing[broker] && ctx.Err() == nil {
				p.log.WarnContext(ctx, "failed to recover half messages that the broker has given up; retrying",
					"broker", broker, "error", err)
			}

			cursors[broker] = cursor
			failing[broker] = err != nil
		}
	})
}

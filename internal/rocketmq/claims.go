package rocketmq

import (
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Programs without a common table of leases claim a message in its broker's
// log. A claim is a half message that is rolled back at once, like an index
// probe. All claims on a message have the same UNIQ_KEY, and their body names
// their owner. The index follows the log, so a program that finds its own claim
// there also finds all earlier ones.

// NoRival is the offset that stands for "no claim of another owner".
const NoRival = -1

// claimPauses are the pauses before the index is asked again for a new claim.
var claimPauses = pause.Backoff{First: 2 * time.Millisecond, Max: 2 * time.Second}

func claimKey(m *txn.Message) string { return "CLAIM" + m.UniqKey }

// NewestRivalClaim returns the commit-log offset of the newest claim of another
// owner on the message, among the claims that the broker has indexed so far.
func (c *Client) NewestRivalClaim(ctx context.Context, m txn.Message, owner string) (int64, error) {
	broker := m.Queue.Broker
	topic := c.halfTopicOf(broker)

	claims, err := c.remote.Reader().QueryByUniqKey(ctx, broker, topic, claimKey(&m), time.Time{}, time.Time{})
	return newestRival(claims, owner), QueryError(err, "looking for claims on the message")
}

// Claim is a claim that the broker's index has confirmed.
type Claim struct {
	// Rival is the offset of the newest claim of another owner before this one.
	Rival int64
	// WriteBefore ends the time in which the owner may write its request.
	WriteBefore time.Time

	renewBefore time.Time // no rival can win before this time
	connection  uint64
}

// Claim stores a claim on the message, and waits until the index shows it. After
// an error, the owner must not rely on the claim.
func (c *Client) Claim(ctx context.Context, m txn.Message, owner string) (Claim, error) {
	now := time.Now()
	claim := Claim{
		WriteBefore: now.Add(c.timing.WriteTimeout),
		renewBefore: now.Add(c.timing.Lease() - c.timing.Slack),
	}

	ctx, cancel := context.WithDeadline(ctx, claim.renewBefore)
	defer cancel()

	own, err := c.storeClaim(ctx, m, owner)
	if err != nil {
		return Claim{}, err
	}

	claim.connection = own.Connection
	claim.Rival, err = c.rivalBefore(ctx, own, owner)
	return claim, err
}

// RenewClaim gives the winner of a claim more time to write its request.
//
// It stores a second claim, and need not wait for the index. Rivals still wait
// because of the first claim, so their next claims follow the second one in the
// log, and make them wait again.
func (c *Client) RenewClaim(
	ctx context.Context, m txn.Message, owner string, won Claim,
) (writeBefore time.Time, err error) {
	writeBefore = time.Now().Add(c.timing.WriteTimeout)
	if writeBefore.After(won.renewBefore) {
		writeBefore = won.renewBefore
	}

	ctx, cancel := context.WithDeadline(ctx, writeBefore)
	defer cancel()

	renewal, err := c.storeClaim(ctx, m, owner)
	if err != nil {
		return time.Time{}, err
	}
	if renewal.Connection != won.connection {
		return time.Time{}, QueryError(errors.New("the broker may have lost it in a restart"), "renewing the claim")
	}

	return writeBefore, nil
}

func (c *Client) storeClaim(ctx context.Context, m txn.Message, owner string) (txn.Half, error) {
	own, err := c.SendHalf(ctx, txn.Message{
		Topic:   m.Topic,
		Queue:   txn.Queue{Broker: m.Queue.Broker},
		Kind:    txn.ProbeKind,
		UniqKey: claimKey(&m),
		Body:    []byte(owner),
	})
	if err != nil {
		return txn.Half{}, err
	}

	// The rollback must not use up the claim's time. If it fails, a check-back
	// rolls the claim back.
	c.goBackground(func() { _ = c.rollBack(ctx, own) })

	return own, nil
}

// rivalBefore waits until the index shows a claim, and returns the offset of the
// newest claim of another owner before it.
func (c *Client) rivalBefore(ctx context.Context, own txn.Half, owner string) (int64, error) {
	for attempt := 0; ; attempt++ {
		claims, err := c.findHalfCopies(ctx, own, time.Time{})
		if err != nil {
			return NoRival, QueryError(err, "looking for claims on the message")
		}

		earlier := claims[:0]
		indexed := false
		for _, claim := range claims {
			indexed = indexed || claim.CommitLogOffset == own.CommitLogOffset
			if claim.CommitLogOffset < own.CommitLogOffset {
				earlier = append(earlier, claim)
			}
		}

		if indexed {
			return newestRival(earlier, owner), nil
		}

		if !pause.For(ctx, claimPauses.After(attempt)) {
			return NoRival, QueryError(errors.New("the broker's index does not show it"), "claiming the message")
		}
	}
}

func newestRival(claims []remoting.Message, owner string) int64 {
	newest := int64(NoRival)
	for i := range claims {
		if string(claims[i].Body) != owner {
			newest = max(newest, claims[i].CommitLogOffset)
		}
	}

	return newest
}

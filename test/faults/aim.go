package faults

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// This file finds the moment for a first cut. A cut at a random moment often
// erases nothing of interest: the service may still hold the broker's messages
// after another fault, or the waiting transactions may have chosen other brokers.

// aimTimeout keeps the mark within maxCut of the cut.
const aimTimeout = maxCut / 2

// aim marks the log and closes the gates, until the log after the mark has all
// that the proof needs. After settleTimeout, the cut happens without that.
func (c *cutter) aim(ctx context.Context) (openGates func(), err error) {
	detached := context.WithoutCancel(ctx)
	deadline := time.Now().Add(settleTimeout)

	for {
		var mark remoting.SendResult
		err := retry(detached, settleTimeout, func() (err error) {
			mark, err = c.w.mq.Sender().Send(detached, c.name, decoy(scratchTopic, 1))
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("marking the log before the cut: %w", err)
		}
		c.mark = mark.CommitLogOffset
		markedAt := time.Now()

		openGates, err := c.w.closeGates(detached)
		if err != nil {
			return nil, err
		}
		hold(ctx, minCut)

		missed := retry(ctx, aimTimeout, func() error { return c.checkAim(ctx, mark.QueueOffset, markedAt) })
		outOfTime := ctx.Err() != nil || time.Now().After(deadline)
		if missed == nil || outOfTime {
			return openGates, nil
		}

		c.w.log.InfoContext(ctx, "postponing a log cut", "broker", c.name, "reason", missed)
		openGates()
		pause.For(ctx, time.Second)
	}
}

// checkAim returns an error that says what a cut at the mark would miss.
// halfOffset is the mark's offset in the queue of half messages.
func (c *cutter) checkAim(ctx context.Context, halfOffset int64, markedAt time.Time) error {
	if _, closed, err := c.w.waitingSince(ctx, time.Now()); closed < gateCount {
		return errors.Join(err, errors.New("nobody waits at a gate"))
	}

	var halves []remoting.Message
	for !hitsWaiters(halves, c.mark) {
		page, err := c.w.mq.Reader().Pull(ctx, c.name, rig.ReaderGroup, remoting.HalfTopic, 0, halfOffset, rig.PullBatchSize, 0)
		if err != nil || len(page.Messages) == 0 {
			return errors.Join(err, errors.New("the broker lacks a half message of the shop or of a slow kind"))
		}
		halves = append(halves, page.Messages...)
		halfOffset = page.NextOffset
	}

	if err := checkDelivered(ctx, c.w.db, "", c.name, markedAt); err != nil {
		return err
	}
	return c.w.checkNoticeable(ctx, c.name, markedAt)
}

// checkNoticeable returns an error unless the service behind the proxy could notice
// that the broker loses its log from this time on. That takes a message of the FIFO
// topic, because other producers use up the erased offsets of half messages; see
// docs/managed.md#what-stays-lost. The FIFO topic stands still during a resend.
func (w *world) checkNoticeable(ctx context.Context, broker string, since time.Time) error {
	if err := checkDelivered(ctx, w.proxiedDB, proxiedTopic, broker, since); err != nil {
		return fmt.Errorf("topic %s: %w", proxiedTopic, err)
	}
	return nil
}

// checkDelivered returns an error unless the database's service has delivered a message
// from after this time to the broker. An empty topic stands for all.
func checkDelivered(ctx context.Context, db *pgxpool.Pool, topic, broker string, since time.Time) error {
	var delivered int
	err := db.QueryRow(ctx, `SELECT count(*) FROM txsvc.current
		WHERE $1 IN ('', topic) AND broker = $2 AND delivery = 'delivered' AND created_at BETWEEN $3 AND now()`,
		topic, broker, since).Scan(&delivered)
	if err == nil && delivered == 0 {
		return errors.New("the service has delivered nothing to the broker")
	}
	return err
}

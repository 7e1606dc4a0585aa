package verify

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	scheduleDelay = time.Second
	// raceWindow is the span after a message's time in which the service publishes
	// it. A cancellation comes at a random moment of twice this span around the time.
	raceWindow = 50 * time.Millisecond
	// maxCancellations is the number of cancellations that can wait for their time.
	maxCancellations = 64
	cancelTimeout    = 20 * time.Second
)

const scheduleDirectly = `SELECT id, pg_current_xact_id()::text FROM txsvc.schedule($1, $2, $3::text, $4) AS id`

// cancellation is the outcome of a call of txsvc.cancel.
type cancellation int

const (
	notCancelled cancellation = iota // there was no call, or it was rolled back
	cancelTooLate
	cancelCommitted
	cancelUnknown // the database did not answer COMMIT
)

func (m *publication) isScheduled() bool { return !m.deliverAt.IsZero() }

// dueTime returns a time for a message whose transaction stays open for the
// given duration. Most times come after the commit, because only those can be
// raced by a cancellation. The others test a commit that comes late.
func dueTime(openFor time.Duration, r *rand.Rand) time.Time {
	delay := openFor + scheduleDelay
	if r.IntN(4) == 0 {
		delay = openFor / 2
	}

	return time.Now().Add(delay).Truncate(time.Millisecond)
}

// raceCancellations passes half of the committed scheduled messages to cancelAll.
func (p *publisher) raceCancellations(publications []*publication, r *rand.Rand) {
	for _, m := range publications {
		if !m.isScheduled() || m.state != messageCommitted || r.IntN(2) == 0 {
			continue
		}

		select {
		case p.toCancel <- m:
		default:
		}
	}
}

// cancelAll cancels each message of p.toCancel at about its time.
func (p *publisher) cancelAll(ctx context.Context) {
	var conn *pgx.Conn
	for m := range p.toCancel {
		pause.For(ctx, time.Until(m.deliverAt)+pause.Jitter(2*raceWindow)-2*raceWindow)

		callCtx, cancel := context.WithTimeout(ctx, cancelTimeout)
		if conn == nil {
			conn, _ = p.connect(callCtx) // without a connection, the message is sent
		}
		if conn != nil && !m.cancel(callCtx, conn) {
			_ = conn.Close(callCtx)
			conn = nil
		}
		cancel()
	}

	if conn != nil {
		_ = conn.Close(ctx)
	}
}

// cancel calls txsvc.cancel, and reports whether the connection is still usable.
func (m *publication) cancel(ctx context.Context, conn *pgx.Conn) (usable bool) {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return false
	}

	var cancelled bool
	if err := tx.QueryRow(ctx, `SELECT txsvc.cancel($1)`, m.ID).Scan(&cancelled); err != nil {
		return false
	}

	confirmed := tx.Commit(ctx) == nil && conn.PgConn().CustomData()[warnedKey] == nil
	switch {
	case !cancelled:
		m.cancellation = cancelTooLate
	case confirmed:
		m.cancellation = cancelCommitted
	default:
		m.cancellation = cancelUnknown
	}

	return confirmed
}

// scheduledRow waits for a cancellation that is still running.
const scheduledRow = `SELECT delivery = 'none', decided_at FROM txsvc.transactions
	WHERE id = concat(nullif(current_setting('txsvc.tenant', true), '') || '/', $1::text) FOR SHARE`

// resolveCancellations finds out the outcome of unconfirmed cancellations.
func (p *publisher) resolveCancellations(ctx context.Context) error {
	return p.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for _, m := range p.publications {
			if m.cancellation != cancelUnknown {
				continue
			}

			var cancelled bool
			if err := conn.QueryRow(ctx, scheduledRow, m.ID).Scan(&cancelled, nil); err != nil {
				return err
			}

			m.cancellation = notCancelled
			if cancelled {
				m.cancellation = cancelCommitted
			}
		}

		return nil
	})
}

// findEarly reports the messages that were visible before their time. The
// database's clock decides, so a message may be early on the broker's clock if
// the database has published it in time.
func (p *publisher) findEarly(ctx context.Context, r *PublishReport) error {
	for _, m := range p.publications {
		if !m.seemsEarly || !m.Committed {
			continue
		}

		var publishedAt time.Time
		err := p.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, scheduledRow, m.ID).Scan(nil, &publishedAt)
		})
		if err != nil {
			return err
		}

		if publishedAt.Before(m.deliverAt) {
			r.addFinding(&r.Early, 1, "early: %s (%s) was published %s before its time",
				m.body, m.ID, m.deliverAt.Sub(publishedAt))
		}
	}

	return nil
}

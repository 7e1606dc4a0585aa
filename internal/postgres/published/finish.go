package published

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// maxArchiveSize is the number of visible messages beyond which two connections
// archive half of them each. Archiving takes most of a large batch's time.
const maxArchiveSize = 2000

// archiveInHalves stores that the messages are visible. It waits for the disk,
// because txsvc.sending soon stops naming the messages. If a crash brought their
// rows back, they would be sent again.
func (m *Messages) archiveInHalves(ctx context.Context, topics []string, sent []txn.Publication, at time.Time) error {
	var halves errgroup.Group
	for half := range slices.Chunk(sent, (len(sent)+1)/2) {
		write := func(ctx context.Context, conn sessions.Conn) error {
			batch := &pgx.Batch{}
			batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
			batch.Queue(postgres.FixedPlans)
			m.queueArchive(batch, half, at)
			batch.Queue(`COMMIT`)

			if err := conn.SendBatch(ctx, batch).Close(); err != nil {
				return err
			}

			failpoint.Hit("relay-archived")
			return nil
		}

		halves.Go(func() error { return m.writeRows(ctx, topics, m.db.Timing().StatementTimeout, write) })
	}

	return postgres.Wrap(halves.Wait(), "archiving published messages")
}

func (m *Messages) queueArchive(batch *pgx.Batch, sent []txn.Publication, at time.Time) {
	r, s := spansOf(sent)
	batch.Queue(archive, r.addTo(stmt.Args{
		"topics": s.topics, "lows": s.lows, "highs": s.highs, "shifts": s.shifts,
		"delivered_at": rows.Stamp(at), "kept_topics": m.keptTopics, "lease": m.db.Timing().Lease(),
	}))
}

// FinishPublished ends what TakePublished began. The messages in sent are
// visible, and the ones in moved become transactions. All others stay in place,
// and were certainly not sent.
func (m *Messages) FinishPublished(
	ctx context.Context, topics []string, sent []txn.Publication, at time.Time, moved []txn.Moved,
) error {
	tokens := make([]string, len(topics))
	for i, topic := range topics {
		tokens[i] = m.token(topic)
	}

	if len(sent) > maxArchiveSize {
		if err := m.archiveInHalves(ctx, topics, sent, at); err != nil {
			return err
		}
		sent = nil
	}

	err := m.writeRows(ctx, topics, m.db.Timing().StatementTimeout,
		func(ctx context.Context, conn sessions.Conn) error {
			batch := &pgx.Batch{}
			batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
			batch.Queue(postgres.FixedPlans)
			// After a crash that forgets this, another process takes over and
			// looks for the messages.
			if len(moved) == 0 {
				batch.Queue(`SET LOCAL synchronous_commit TO off`)
			}

			if len(sent) > 0 {
				m.queueArchive(batch, sent, at)
			}
			for i, topic := range topics {
				queueMoves(batch, topic, tokens[i], moved)
			}

			// This comes last, so that the topics are not locked while large arrays travel.
			batch.Queue(endSending, stmt.Args{"topics": topics, "tokens": tokens})
			batch.Queue(`COMMIT`)

			return conn.SendBatch(ctx, batch).Close()
		})

	return postgres.Wrap(err, "finishing a batch of published messages")
}

const uniqueViolation = "23505"

// writeRows runs a transaction that turns taken messages into rows of
// txsvc.transactions. If other rows have some of their ids, it renames those
// messages and runs the transaction again.
func (m *Messages) writeRows(
	ctx context.Context, topics []string, timeout time.Duration, do func(context.Context, sessions.Conn) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for {
		err := m.db.Write(ctx, func(conn sessions.Conn) error { return do(ctx, conn) })
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != uniqueViolation {
			return err
		}

		renamed := int64(0)
		for _, topic := range topics {
			tag, failed := m.db.Pool().Exec(ctx, renameTakenIDs, stmt.Args{"topic": topic})
			if failed != nil {
				return errors.Join(err, failed)
			}
			renamed += tag.RowsAffected()
		}
		if renamed == 0 {
			return err
		}
	}
}

// queueMoves adds the statement that turns the topic's moved messages into
// transactions, if it has any.
func queueMoves(batch *pgx.Batch, topic, token string, moved []txn.Moved) {
	moved = slices.DeleteFunc(slices.Clone(moved), func(m txn.Moved) bool { return m.Message.Topic != topic })
	if len(moved) == 0 {
		return
	}
	slices.SortFunc(moved, func(a, b txn.Moved) int { return cmp.Compare(a.Seq, b.Seq) })

	var r routes
	inDoubt := make([]bool, len(moved))
	parked := make([]bool, len(moved))
	reasons := make([]string, len(moved))
	for i := range moved {
		r.add(moved[i].Seq, moved[i].Route)
		inDoubt[i] = moved[i].Sent
		parked[i] = moved[i].Parked
		reasons[i] = moved[i].Reason
	}

	batch.Queue(moveToPending, r.addTo(stmt.Args{
		"topic": topic, "token": token, "in_doubt": inDoubt, "parked": parked, "errors": reasons,
	}))
}

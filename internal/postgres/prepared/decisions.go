package prepared

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Decisions stores prepared transactions and decides them. It is safe for concurrent use. No call takes longer than a few
// seconds.
type Decisions struct {
	db   *postgres.DB
	rows *rows.Table
}

// New returns the Decisions of a database.
func New(db *postgres.DB, table *rows.Table) *Decisions { return &Decisions{db: db, rows: table} }

// Prepare writes the row of an attempt; see txn.Store.
func (s *Decisions) Prepare(ctx context.Context, a *txn.Attempt) txn.Outcome {
	args, err := rows.PreparedArgs(a)
	if err != nil {
		return txn.Outcome{Kind: txn.OutcomeFailed, Err: err}
	}
	external := a.External()
	first := external.ExpiresAfter
	if external.Checked {
		first = external.CheckAfter
	}
	var holds *int64
	if external.HoldsKey {
		holds = new(rows.LineLock(a.Kind.Topic, a.Request.ShardKey))
	}
	args = append(args, external.ExpiresAfter, first, holds)
	t := rows.Of(a, txn.StatePrepared, time.Time{})
	for giveUp := time.Now().Add(s.db.Timing().KeyWithin); ; {
		err = s.write(ctx, args, &t.ExpiresAt)
		if !keyHeld(err) || !s.awaitKey(ctx, *holds, giveUp) {
			break
		}
	}
	switch {
	case keyHeld(err):
		return txn.Outcome{Kind: txn.OutcomeFailed, Err: &txn.Error{
			Code: txn.CodeOverloaded, RetryAfter: txn.RetryAfter,
			Detail: "an earlier transaction of this topic and shard key is prepared, and holds the key until it is decided; nothing was changed",
		}}
	case err == nil:
		t.DecidedAt, t.ExpiresAt = time.Time{}, t.ExpiresAt.UTC()
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	case errors.Is(err, pgx.ErrNoRows):
		return s.taken(ctx, a)
	case isRefused(err):
		return failed(err, "the database failed; nothing was changed")
	default:
		return s.settle(ctx, a, err)
	}
}

// keyHeld reports whether another prepared transaction holds the shard key.
func keyHeld(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "23505" && e.ConstraintName == "prepared_holds"
}

// The pauses between two checks of a held key. Most participants commit within milliseconds.
const (
	firstKeyLook = 10 * time.Millisecond
	lastKeyLook  = 160 * time.Millisecond
)

// awaitKey polls until no prepared transaction holds the shard key. It returns false if the key is not free by giveUp, or on an
// error.
func (s *Decisions) awaitKey(ctx context.Context, key int64, giveUp time.Time) bool {
	for look := firstKeyLook; time.Now().Add(look).Before(giveUp); look = min(2*look, lastKeyLook) {
		if !pause.For(ctx, look) {
			return false
		}
		held := true
		if err := s.db.Pool().QueryRow(ctx, isHeld, key).Scan(&held); err != nil || !held {
			return err == nil
		}
	}
	return false
}

func (s *Decisions) write(ctx context.Context, args []any, expires *time.Time) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	return s.db.Write(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, prepare, args...).Scan(expires) })
}

// isRefused reports whether the statement certainly wrote nothing: it was not sent, or the server has answered with an
// error.
func isRefused(err error) bool {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.SeverityUnlocalized == "ERROR"
	}
	return pgconn.SafeToRetry(err)
}

func failed(cause error, detail string) txn.Outcome {
	return txn.Outcome{Kind: txn.OutcomeFailed, Err: txn.DatabaseUnavailable(cause, "%s", detail)}
}

// taken is the outcome for an id whose row cannot be replaced.
func (s *Decisions) taken(ctx context.Context, a *txn.Attempt) txn.Outcome {
	t, err := s.rows.Find(ctx, a.Request.ID)
	switch {
	case err != nil:
		return failed(err, "the database did not answer; nothing was changed")
	case t.Abandoned:
		return failed(nil, "the request took so long that it was given up; nothing was changed")
	default:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	}
}

// settle finds the outcome of a Prepare whose write may have succeeded. Like a check-back, it reads the row, and writes a fence
// if there is none.
func (s *Decisions) settle(ctx context.Context, a *txn.Attempt, cause error) txn.Outcome {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.db.Timing().SettleWithin)
	defer cancel()
	resolution, t, err := s.rows.Decide(ctx, a.Message, a.Half)
	switch {
	case err != nil || resolution == txn.ResolutionUndecided:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: cause}
	case t.MessageID == a.Half.UniqKey && !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	case !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	default:
		return failed(cause, "the connection to the database broke; nothing was changed")
	}
}

// FindPrepared returns the prepared rows among the ids; see txn.Store.
func (s *Decisions) FindPrepared(ctx context.Context, ids []string) (map[string]txn.Prepared, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	found, err := s.db.Pool().Query(ctx, find, ids)
	if err != nil {
		return nil, fmt.Errorf("looking for prepared transactions: %w", err)
	}
	prepared := make(map[string]txn.Prepared, len(ids))
	var p txn.Prepared
	_, err = pgx.ForEachRow(found, []any{&p.ID, &p.Tenant, &p.Kind, &p.Topic, &p.ShardKey, &p.Ordered, &p.PreparedAt}, func() error {
		prepared[p.ID] = p
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("looking for prepared transactions: %w", err)
	}
	return prepared, nil
}

// TakeDecisions decides prepared rows; see txn.Store.
func (s *Decisions) TakeDecisions(ctx context.Context, choices []txn.Choice) (decided []txn.Decided, err error) {
	if len(choices) == 0 {
		return nil, nil
	}
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	args := s.arguments(choices)
	batch := &pgx.Batch{}
	locks := lines(choices)
	if len(locks) > 0 {
		batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`) // decide must see changes committed during the wait for the locks
		batch.Queue(rows.TakeLines, locks)
	}
	before := batch.Len()
	batch.Queue(decide, args...)
	if len(locks) > 0 {
		batch.Queue(`COMMIT`)
	}
	writeBefore := time.Now().Add(s.db.Timing().WriteWithin)
	err = s.db.Write(ctx, func(conn *pgx.Conn) error {
		results := conn.SendBatch(ctx, batch)
		for range before {
			if _, err := results.Exec(); err != nil {
				_ = results.Close()
				return err
			}
		}
		found, err := results.Query()
		if err == nil {
			decided, err = pgx.CollectRows(found, scanDecided)
		}
		if len(locks) > 0 && err == nil {
			_, err = results.Exec()
		}
		return cmp.Or(err, results.Close())
	})
	if err != nil {
		return nil, fmt.Errorf("deciding %d prepared transactions: %w", len(choices), err)
	}
	for i := range decided {
		decided[i].Lease.WriteBefore = writeBefore
	}
	return decided, nil
}

func (s *Decisions) arguments(choices []txn.Choice) []any {
	n := len(choices)
	ids, commits, results, bodies, by := make([]string, n), make([]bool, n), make([]*string, n), make([][]byte, n), make([]string, n)
	for i, c := range choices {
		ids[i], commits[i], bodies[i], by[i] = c.Prepared.ID, c.Decision == txn.DecisionCommit, c.Body, string(c.By)
		if c.Result != nil {
			results[i] = new(string(c.Result))
		}
	}
	return []any{ids, commits, results, bodies, by, s.db.Timing().Lease()}
}

// lines returns the lock keys of the lines that get new rows. They are sorted, so that concurrent calls lock in the same
// order.
func lines(choices []txn.Choice) []int64 {
	locks := make(map[int64]bool)
	for _, c := range choices {
		if c.Prepared.Ordered && c.Decision == txn.DecisionCommit {
			locks[rows.LineLock(c.Prepared.Topic, c.Prepared.ShardKey)] = true
		}
	}
	return slices.Sorted(maps.Keys(locks))
}

func scanDecided(row pgx.CollectableRow) (d txn.Decided, err error) {
	t := new(txn.Transaction)
	var result *string
	err = row.Scan(&t.ID, &t.Tenant, &t.Kind, &t.State, &t.Delivery, &t.ShardKey, &t.Topic, &t.Tag, &t.Route.Queue.Broker, &t.Route.Queue.ID, &t.Route.Selector,
		&t.Route.Reason, &t.MessageID, &d.Half.CommitLogOffset, &d.Half.QueueOffset, &result, &t.CreatedAt, &t.DecidedAt, &t.Ordered, &d.Outbox, &d.Lease.Epoch)
	if err != nil {
		return d, err
	}
	t.Route.Selector, t.Route.Lane = rows.SelectorOf(t.Route.Selector)
	t.CreatedAt, t.DecidedAt = t.CreatedAt.UTC(), t.DecidedAt.UTC()
	if result != nil {
		t.Result = json.RawMessage(*result)
	}
	// Send END_TRANSACTION as if it answered a check-back. Otherwise the broker refuses it (code 604) once the message's immunity
	// has passed.
	d.Half.UniqKey, d.Half.Broker, d.Half.FromCheck = t.MessageID, t.Route.Queue.Broker, true
	d.Transaction, d.Lease.ID = t, t.ID
	return d, nil
}

// ClaimPrepared claims up to limit prepared transactions of the kind that are due; see participants.Rows.
func (s *Decisions) ClaimPrepared(ctx context.Context, kind string, limit int) ([]txn.Prepared, error) {
	return s.claim(ctx, claimKnown, kind, limit, s.db.Timing().AskHold)
}

// ClaimOthers claims prepared transactions whose kind is not in kinds, and that expired at least Timing.ExpireOthers ago; see
// participants.Rows.
func (s *Decisions) ClaimOthers(ctx context.Context, kinds []string, limit int) ([]txn.Prepared, error) {
	return s.claim(ctx, claimOthers, kinds, limit, s.db.Timing().AskHold, s.db.Timing().ExpireOthers)
}

func (s *Decisions) claim(ctx context.Context, query string, args ...any) ([]txn.Prepared, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	found, err := s.db.Pool().Query(ctx, query, args...)
	if err != nil {
		return nil, fmt.Errorf("claiming prepared transactions: %w", err)
	}
	claimed, err := pgx.CollectRows(found, func(row pgx.CollectableRow) (p txn.Prepared, err error) {
		err = row.Scan(&p.ID, &p.Tenant, &p.Kind, &p.Topic, &p.ShardKey, &p.Ordered, &p.PreparedAt, &p.Asked, &p.Expired)
		return p, err
	})
	if err != nil {
		return nil, fmt.Errorf("claiming prepared transactions: %w", err)
	}
	return claimed, nil
}

// PostponePrepared stores the participant's answer, and makes the transaction due again after the pause, or at its expiry if that
// is earlier; see participants.Rows.
func (s *Decisions) PostponePrepared(ctx context.Context, id string, pause time.Duration, answer string, asked bool) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	if _, err := s.db.Pool().Exec(ctx, postpone, id, pause, answer, asked); err != nil {
		return fmt.Errorf("postponing the prepared transaction %s: %w", id, err)
	}
	return nil
}

// AskSoon makes a prepared transaction due now, unless its participant was never asked, or was asked within Timing.AskGap.
func (s *Decisions) AskSoon(ctx context.Context, id string) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	if _, err := s.db.Pool().Exec(ctx, askSoon, id, s.db.Timing().AskGap); err != nil {
		return fmt.Errorf("asking about the prepared transaction %s: %w", id, err)
	}
	return nil
}

// CountPrepared counts the prepared transactions of each kind that has any; see participants.Rows.
func (s *Decisions) CountPrepared(ctx context.Context, soon time.Duration) ([]txn.PreparedCount, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	found, err := s.db.Pool().Query(ctx, count, soon)
	if err != nil {
		return nil, fmt.Errorf("counting prepared transactions: %w", err)
	}
	counts, err := pgx.CollectRows(found, pgx.RowToStructByPos[txn.PreparedCount])
	if err != nil {
		return nil, fmt.Errorf("counting prepared transactions: %w", err)
	}
	return counts, nil
}

package upkeep

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// allSequences has every sequence that numbers rows, with the statement that sets
// it to a million above the highest number in use if it is behind. The gap is
// for numbers that other sessions take while the statement runs.
var allSequences = []struct{ name, raise string }{
	{"txsvc.seq", `SELECT setval('txsvc.seq', h.n + 1000000)
		FROM txsvc.seq AS s, LATERAL (SELECT (SELECT greatest(
			(SELECT max(seq) FROM txsvc.transactions WHERE delivery = 'pending' AND ordered),
			(SELECT max(seq) FROM txsvc.published))) AS n) AS h
		WHERE h.n > s.last_value OR h.n = s.last_value AND NOT s.is_called`},
	{"txsvc.audit_id_seq", `SELECT setval('txsvc.audit_id_seq', h.n + 1000000)
		FROM txsvc.audit_id_seq AS s, LATERAL (SELECT (SELECT max(id) FROM txsvc.audit) AS n) AS h
		WHERE h.n > s.last_value OR h.n = s.last_value AND NOT s.is_called`},
	// No index of txsvc.history begins with n, so max(n) is slow. If the
	// sequence is behind, almost every row has a higher number, so a sample of
	// rows shows that.
	{"txsvc.history_n_seq", `SELECT setval('txsvc.history_n_seq', h.n + 1000000)
		FROM txsvc.history_n_seq AS s, LATERAL (SELECT (SELECT max(n) FROM txsvc.history) AS n
			WHERE (SELECT EXISTS (
				SELECT FROM (SELECT n FROM txsvc.history LIMIT 10000) AS h WHERE n > s.last_value))) AS h
		WHERE h.n > s.last_value OR h.n = s.last_value AND NOT s.is_called`},
	{"txsvc.migrations_core_id_seq", `SELECT setval('txsvc.migrations_core_id_seq', h.n + 1000000)
		FROM txsvc.migrations_core_id_seq AS s, LATERAL (SELECT (SELECT max(id) FROM txsvc.migrations_core) AS n) AS h
		WHERE h.n > s.last_value OR h.n = s.last_value AND NOT s.is_called`},
}

// lockSequences is an advisory lock, so that one process at a time raises sequences.
// The number has no meaning.
const lockSequences = `SELECT pg_advisory_xact_lock(7041776029514)`

// Sequences raises the service's sequences above all numbers in use. A logical
// replication copies rows but not sequences, so a server that takes over would
// use numbers again. Then new messages of an ordered key would get sequence numbers
// before the ones that already wait. Only one goroutine at a time may call Run or
// Check.
type Sequences struct {
	db     *postgres.DB
	log    *slog.Logger
	raised bool  // the sequences were raised at least once
	last   int64 // value of the sequence txsvc.seq at the last check

	checked atomic.Bool // see WereChecked
}

// NewSequences returns the Sequences of a database.
func NewSequences(db *postgres.DB, log *slog.Logger) *Sequences { return &Sequences{db: db, log: log} }

// Run raises the sequences at the start, and whenever one has gone back, until
// ctx is done.
func (k *Sequences) Run(ctx context.Context) {
	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		if err := k.Check(ctx); err != nil && ctx.Err() == nil {
			k.log.DebugContext(ctx, "failed to check the sequences; retrying", "error", err)
		}
		return checkInterval
	})
}

// Check raises the sequences at the first call, and whenever the sequence
// txsvc.seq is lower than at the previous call.
func (k *Sequences) Check(ctx context.Context) error {
	err := k.check(ctx)
	if err == nil || sessions.IsDenied(err) {
		k.checked.Store(true)
	}
	return err
}

// WereChecked reports whether a check has succeeded, or has found that the role
// may not read the sequences.
func (k *Sequences) WereChecked() bool { return k.checked.Load() }

func (k *Sequences) check(ctx context.Context) error {
	now, err := k.lastSeq(ctx)
	if err != nil {
		return err
	}
	if k.raised && now >= k.last {
		k.last = now
		return nil
	}

	if err := k.raise(ctx); err != nil {
		return err
	}
	k.raised = true

	k.last, err = k.lastSeq(ctx)
	return err
}

func (k *Sequences) lastSeq(ctx context.Context) (int64, error) {
	now, err := postgres.Value[int64](ctx, k.db, `SELECT last_value FROM txsvc.seq`)
	return now, postgres.Wrap(err, "reading the last sequence number")
}

func (k *Sequences) raise(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, postgres.LongTimeout)
	defer cancel()

	for _, s := range allSequences {
		err := pgx.BeginFunc(ctx, k.db.Pool(), func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, postgres.AllowLong); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, lockSequences); err != nil {
				return err
			}

			tag, err := tx.Exec(ctx, s.raise)
			if err == nil && tag.RowsAffected() > 0 {
				k.log.WarnContext(ctx, "raised a sequence that was behind its table, as after a logical replication",
					"sequence", s.name)
			}
			return err
		})
		if sessions.IsDenied(err) {
			k.log.WarnContext(ctx, "failed to check or raise a sequence: permission denied; "+
				"it may be behind its table after a logical replication",
				"sequence", s.name, "error", err)
			continue
		}
		if err != nil {
			return fmt.Errorf("raising sequence %s: %w", s.name, err)
		}
	}

	return nil
}

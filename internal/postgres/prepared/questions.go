package prepared

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// ClaimPrepared claims up to limit prepared transactions of the kind that are
// due; see inquirer.Rows.
func (s *Decisions) ClaimPrepared(ctx context.Context, kind string, limit int) ([]txn.Prepared, error) {
	return s.claim(ctx, claimKnown, stmt.Args{
		"kind": kind, "floor": s.db.PreparedFloor(kind), "limit": limit, "lease": s.db.Timing().AskLease,
	})
}

// ClaimOthers claims prepared transactions whose kind is not in kinds, and that
// can be rolled back without an answer; see inquirer.Rows.
func (s *Decisions) ClaimOthers(ctx context.Context, kinds []string, limit int) ([]txn.Prepared, error) {
	return s.claim(ctx, claimOthers, stmt.Args{
		"kinds": kinds, "grace": s.db.Timing().UnknownKindGrace, "limit": limit, "lease": s.db.Timing().AskLease,
	})
}

func (s *Decisions) claim(ctx context.Context, query string, args stmt.Args) ([]txn.Prepared, error) {
	claimed, err := postgres.CollectFixed(ctx, s.db, func(row pgx.CollectableRow) (p txn.Prepared, err error) {
		err = row.Scan(&p.ID, &p.Tenant, &p.Kind, &p.Topic, &p.ShardKey, &p.Ordered, &p.PreparedAt,
			&p.Asked, &p.Expired, &p.ExpiryRule)
		return p, err
	}, query, args)
	return claimed, postgres.Wrap(err, "claiming prepared transactions")
}

// PostponePrepared stores the participant's answer, and makes the transaction
// due again; see inquirer.Rows.
func (s *Decisions) PostponePrepared(
	ctx context.Context, id string, pause time.Duration, answer txn.CheckAnswer, asked bool,
) error {
	_, err := s.db.ExecUnconfirmed(ctx, postpone, stmt.Args{
		"id":            id,
		"pause":         pause,
		"answer":        answer.Why,
		"has_committed": answer.State == txn.StateCommitted,
		"was_asked":     asked,
	})
	return postgres.Wrap(err, "postponing the prepared transaction %s", id)
}

// AskSoon makes a prepared transaction due now, unless its participant was
// never asked, or was asked within Timing.MinAskInterval.
func (s *Decisions) AskSoon(ctx context.Context, id string) error {
	_, err := s.db.ExecUnconfirmed(ctx, askSoon, stmt.Args{"id": id, "min_interval": s.db.Timing().MinAskInterval})
	return postgres.Wrap(err, "making the prepared transaction %s due", id)
}

// CountPrepared counts the prepared transactions of each kind that has any; see
// inquirer.Rows.
func (s *Decisions) CountPrepared(ctx context.Context, soon time.Duration) ([]txn.PreparedCount, error) {
	counts, err := postgres.Collect(ctx, s.db, pgx.RowToStructByPos[txn.PreparedCount], countPrepared,
		stmt.Args{"soon": soon, "patience": txn.OverdueAfter})
	return counts, postgres.Wrap(err, "counting prepared transactions")
}

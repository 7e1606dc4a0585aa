package leases

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var (
	selectHeads    = statements.Get("selectHeads")
	selectFewHeads = statements.Get("selectFewHeads")
)

// KeyHeads returns the heads of up to limit keys of the topic, ordered by shard
// key and starting after the given one.
func (s *Claims) KeyHeads(
	ctx context.Context, topic, after string, brokers []string, limit int,
) ([]txn.KeyHead, error) {
	floors := &s.db.Floors().Rows
	args := stmt.Args{"topic": topic, "after": after, "limit": limit, "brokers": brokers, "age": txn.BacklogAge}

	query := selectHeads
	if floors.HasFewKeys {
		query = selectFewHeads
		args["since"] = floors.Since
		args["key_floors"] = floors.KeysOfJSON(topic)
	} else {
		args["floor"] = floors.OfAllKeys(topic)
	}

	heads, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[txn.KeyHead], query, args)
	return heads, postgres.Wrap(err, "looking for ordered keys")
}

var (
	selectGroups    = statements.Get("selectGroups")
	selectFewGroups = statements.Get("selectFewGroups")
)

var selectIdle = statements.Get("selectIdle")

// Idle reports whether no row is pending, and no process may soon have to be
// taken over; see delivery.Store.
func (s *Claims) Idle(ctx context.Context) (bool, error) {
	floors := s.db.Floors()
	isIdle, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[bool], selectIdle,
		stmt.Args{"lease": s.db.Timing().Lease(), "floor": floors.Rows.OfLeases(), "scans": floors.ScansFromFront()})
	return err == nil && isIdle[0], postgres.Wrap(err, "looking for pending rows and silent processes")
}

// Groups returns the groups that have pending rows: a topic for ordered rows,
// a broker and topic for other rows without a half message, and the zero group
// if any of the remaining rows is due. It returns none while no row is due, and
// leaves new ordered rows to their writers; see txn.HeadStart.
func (s *Claims) Groups(ctx context.Context) ([]txn.Group, error) {
	floors := &s.db.Floors().Rows
	if hasDue, err := s.hasDue(ctx, floors); err != nil || !hasDue {
		return nil, postgres.Wrap(err, "looking for due rows")
	}

	scan := pgx.RowToStructByPos[txn.Group]
	if floors.HasFewKeys {
		found, err := postgres.CollectFixed(ctx, s.db, scan, selectFewGroups, stmt.Args{
			"floor":      floors.Leases.Half,
			"since":      floors.Since,
			"topics":     slices.Collect(maps.Keys(floors.Keys)),
			"outbox":     floors.OutboxJSON(),
			"head_start": txn.HeadStart,
		})
		return found, postgres.Wrap(err, "looking for pending groups")
	}

	found, err := postgres.CollectFixed(ctx, s.db, scan, selectGroups,
		stmt.Args{"floor": floors.Leases.Half, "outbox_floor": floors.Leases.Outbox, "head_start": txn.HeadStart})
	return found, postgres.Wrap(err, "looking for pending groups")
}

var selectFirstDue = statements.Get("selectFirstDue")

// commitSlack is how long after its lease_until a row usually commits. It must be
// longer than txn.HeadStart.
const commitSlack = 500 * time.Millisecond

// hasDue reports whether a row is due. In a healthy service, none is: the pending
// rows belong to requests that are under way.
//
// Among dead rows, it looks only at the times since its last call. It overlooks a
// row that commits later than commitSlack, until the floors have found that row.
func (s *Claims) hasDue(ctx context.Context, floors *postgres.RowFloors) (bool, error) {
	if floors.HasOverdue {
		return true, nil
	}

	since := floors.OfLeases()
	if last := s.dueSince.Load(); last != nil && floors.Revision != "" && last.After(since) {
		since = *last
	}

	type look struct {
		HasDue bool
		Next   time.Time
	}
	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[look], selectFirstDue,
		stmt.Args{"since": since, "slack": commitSlack, "head_start": txn.HeadStart})
	if err != nil {
		return false, err
	}

	s.dueSince.Store(&found[0].Next)
	return found[0].HasDue, nil
}

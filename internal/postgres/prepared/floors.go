package prepared

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
)

// floorLifetime is how long floors build on earlier ones. Then the whole index is
// searched, because a crash of the database can bring back an earlier due_at.
const floorLifetime = time.Minute

// kindFloor is a time before which no prepared transaction of a kind is due.
type kindFloor struct {
	dueAt      time.Time
	searchedAt time.Time
}

const selectFloor = `SELECT least($3::timestamptz, (SELECT due_at FROM txsvc.prepared
	WHERE kind = $1 AND due_at BETWEEN $2 AND $3 ORDER BY due_at LIMIT 1))`

// raiseFloor returns the time at which the search for due rows begins. It is zero
// unless an old snapshot keeps the decided rows in the index; see package floors.
func (s *Decisions) raiseFloor(ctx context.Context, kind string) (time.Time, error) {
	settled := s.db.Floors().Rows.Since
	if settled.IsZero() {
		return time.Time{}, nil
	}

	stored, _ := s.floors.Load(kind)
	floor, _ := stored.(kindFloor)
	if time.Since(floor.searchedAt) > floorLifetime {
		floor = kindFloor{searchedAt: time.Now()}
	}

	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[time.Time], selectFloor, kind, floor.dueAt, settled)
	if err != nil {
		return time.Time{}, err
	}

	floor.dueAt = found[0]
	s.floors.Store(kind, floor)

	return floor.dueAt, nil
}

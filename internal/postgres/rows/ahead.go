package rows

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Before says whether earlier rows of the key are pending.
type Before struct {
	Free bool // no earlier row is pending, counting delivered marks that this process has not written yet
	Soon bool // all earlier pending rows are on their way, so a short wait is worthwhile
}

var (
	ahead           = statements.Get("ahead")
	aheadAboveFloor = statements.Get("aheadAboveFloor")
)

// Ahead returns the query for the first rows of a key. ReadAhead reads its result.
// A key has a floor only beside an old snapshot, so the usual query checks none.
func (s *Table) Ahead(topic, shardKey string) (sql string, args stmt.Args) {
	args = stmt.Args{"topic": topic, "shard_key": shardKey}

	floors := &s.db.Floors().Rows
	floor := floors.OfKey(topic, shardKey)
	if floor <= 0 {
		return ahead, args
	}

	args["floor"] = floor
	args["revision"] = floors.Revision

	return aheadAboveFloor, args
}

const (
	// aheadLimit is the LIMIT of rows in Ahead.
	aheadLimit = 8
	// hotKeyMarks is the number of unwritten marks in one key that makes marks
	// urgent, before the key reaches aheadLimit and its requests have to wait.
	hotKeyMarks = 3
)

// aheadRow is a row of the query Ahead.
type aheadRow struct {
	seq  int64
	id   string
	soon bool
}

// ReadAhead reads the result of the query Ahead, and says what stands before the
// row with the id. If the result lacks that row, all others count as earlier.
func (s *Table) ReadAhead(found pgx.Rows, id string) (Before, error) {
	front, err := pgx.CollectRows(found, scanAheadRow)
	if err != nil {
		return Before{}, err
	}

	return s.before(front, id), nil
}

func scanAheadRow(row pgx.CollectableRow) (p aheadRow, err error) {
	err = row.Scan(&p.seq, &p.id, &p.soon)
	return p, err
}

func (s *Table) before(front []aheadRow, id string) Before {
	if i := slices.IndexFunc(front, func(p aheadRow) bool { return p.id == id }); i >= 0 {
		own := front[i].seq
		front = slices.DeleteFunc(front, func(p aheadRow) bool { return p.seq >= own })
	}

	// A full result may hide further rows.
	before := Before{Free: len(front) < aheadLimit, Soon: true}
	for _, earlier := range front {
		if !s.marks.lookup(earlier.id).exists() {
			before.Free = false
			before.Soon = before.Soon && earlier.soon
		}
	}

	if !before.Free || len(front) >= hotKeyMarks {
		s.marks.pace.recordContention()
	}

	return before
}

// headPollBackoff has the pauses of AwaitHead between two queries for earlier
// pending rows.
var headPollBackoff = pause.Backoff{First: 2 * time.Millisecond, Max: 20 * time.Millisecond}

// AwaitHead waits until no earlier row of the key is pending, and then returns
// true. It returns false after an error, when ctx ends, or if one of those rows
// is not on its way; see txn.Store.
func (s *Table) AwaitHead(ctx context.Context, t *txn.Transaction) bool {
	for n := 0; ; n++ {
		sql, args := s.Ahead(t.Topic, t.ShardKey)
		front, err := postgres.CollectFixed(ctx, s.db, scanAheadRow, sql, args)
		if err != nil {
			return false
		}

		if before := s.before(front, t.ID); before.Free || !before.Soon {
			return before.Free
		}

		if !pause.For(ctx, headPollBackoff.After(n)) {
			return false
		}
	}
}

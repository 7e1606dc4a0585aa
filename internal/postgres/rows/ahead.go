package rows

import (
	"context"
	"encoding/binary"
	"hash/fnv"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// TakeLines is the first statement after BEGIN in a transaction that takes places in lines. It takes the locks of these
// lines. Its argument must be sorted, so that two transactions cannot deadlock.
const TakeLines = `SELECT pg_advisory_xact_lock(line) FROM unnest($1::bigint[]) AS line`

// LineLock returns the lock key of a line. Lines with the same hash share a lock, so their transactions sometimes wait
// without need. The function txsvc.line_lock computes the same key, starting from LineSeed.
func LineLock(topic, shardKey string) int64 { return lineHash(topic, shardKey) }

// LineSeed is the hash of a topic alone, with which the hashes of all its lines begin.
func LineSeed(topic string) int64 { return lineHash(topic, "") }

func lineHash(topic, shardKey string) int64 {
	h := fnv.New64a()
	_, _ = h.Write(append(binary.AppendUvarint(nil, uint64(len(topic))), topic+shardKey...)) // it never fails
	return int64(h.Sum64())
}

// Before says whether earlier rows of the line are pending.
type Before struct {
	Free bool // no earlier row is pending, counting delivered marks that this process has not written yet
	Soon bool // requests are still delivering all earlier pending rows, so a short wait is worthwhile
}

// AheadOf returns the arguments of the query Ahead for ordered rows.
func AheadOf(rows ...*txn.Transaction) []any {
	topics, keys, ids := make([]string, len(rows)), make([]string, len(rows)), make([]string, len(rows))
	for i, t := range rows {
		topics[i], keys[i], ids[i] = t.Topic, t.ShardKey, t.ID
	}
	return []any{topics, keys, ids}
}

// ReadAhead reads the result of the query Ahead for n rows.
func (s *Table) ReadAhead(found pgx.Rows, n int) ([]Before, error) {
	all, counts := make([]Before, n), make([]int, n)
	for i := range all {
		all[i] = Before{Free: true, Soon: true}
	}
	var of int
	var id string
	var worked bool
	_, err := pgx.ForEachRow(found, []any{&of, &id, &worked}, func() error {
		before := &all[of-1]
		if counts[of-1]++; !s.marks.of(id).is() {
			before.Free, before.Soon = false, before.Soon && worked
		}
		before.Free = before.Free && counts[of-1] < aheadLimit
		return nil
	})
	return all, err
}

// AwaitHead waits until no earlier row of the line is pending, and then returns true. It returns false after an error, when ctx
// ends, or if no request is delivering one of those rows; see txn.Store.
func (s *Table) AwaitHead(ctx context.Context, t *txn.Transaction) bool {
	for look := firstLook; ; look = min(look*3/2, lastLook) {
		found, err := s.db.Pool().Query(ctx, Ahead, append([]any{pgx.QueryExecModeCacheDescribe}, AheadOf(t)...)...)
		if err != nil {
			return false
		}
		before, err := s.ReadAhead(found, 1)
		if err != nil || before[0].Free || !before[0].Soon {
			return err == nil && before[0].Free
		}
		if !pause.For(ctx, look) {
			return false
		}
	}
}

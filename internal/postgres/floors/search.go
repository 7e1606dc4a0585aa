package floors

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

const (
	// timeSlack is how far floors stay behind the safe time. The trigger
	// count_revival lets a row get a time up to three seconds in the past, and
	// clockTolerance comes on top.
	timeSlack = 5 * time.Second
	// maxKeys is the number of ordered keys that can have their own floors.
	maxKeys = 1000
)

// rowSearch is one look at the waiting rows of txsvc.transactions and txsvc.prepared.
// Its methods add statements to a batch, which then fills in the new floors.
type rowSearch struct {
	known    *postgres.RowFloors // where the searches begin
	safeTime time.Time           // no row can get an earlier time unnoticed
	found    postgres.RowFloors
}

func newRowSearch(known *postgres.RowFloors, safe reading) *rowSearch {
	return &rowSearch{
		known:    known,
		safeTime: safe.at.Add(-timeSlack),
		found:    postgres.RowFloors{Revision: safe.revision},
	}
}

// queueLeases adds the statement that finds the floors of all pending rows.
func (s *rowSearch) queueLeases(batch *pgx.Batch, lease time.Duration) {
	known := s.known.Leases
	found := &s.found.Leases

	batch.Queue(selectLeases, stmt.Args{
		"safe_time":      s.safeTime,
		"lease":          lease,
		"half":           known.Half,
		"outbox":         known.Outbox,
		"ordered_half":   known.OrderedHalf,
		"ordered_outbox": known.OrderedOutbox,
	}).QueryRow(func(row pgx.Row) error {
		return row.Scan(&s.found.Since, &found.Half, &found.Outbox, &found.OrderedHalf, &found.OrderedOutbox)
	})
}

// queueScheduled adds the statement that finds the floors of scheduled messages.
func (s *rowSearch) queueScheduled(batch *pgx.Batch, topics []string) {
	s.found.Scheduled = make(map[string]time.Time)

	batch.Queue(selectScheduled, stmt.Args{
		"safe_time": s.safeTime, "topics": topics, "floors": s.known.ScheduledJSON(),
	}).Query(scanInto(s.found.Scheduled))
}

// queuePrepared adds the statement that finds the floors of prepared transactions.
func (s *rowSearch) queuePrepared(batch *pgx.Batch, kinds []string) {
	if len(kinds) == 0 {
		return
	}
	s.found.Prepared = make(map[string]time.Time)

	floors := make([]time.Time, len(kinds))
	for i, kind := range kinds {
		floors[i] = s.known.Prepared[kind]
	}

	batch.Queue(selectPrepared, stmt.Args{"safe_time": s.safeTime, "kinds": kinds, "floors": floors}).
		Query(scanInto(s.found.Prepared))
}

// queueKeys adds the statements that read all recent rows. In a backlog of many
// keys, they read the whole backlog.
func (s *rowSearch) queueKeys(batch *pgx.Batch) {
	s.found.Keys = make(map[string]map[string]int64)
	s.found.Outbox = make(map[string]map[string]time.Time)
	s.found.Searches = new(postgres.Searches)

	batch.Queue(selectKeys, stmt.Args{"since": s.known.Since, "key_floors": s.known.KeysJSON(), "limit": maxKeys + 1}).
		Query(scanPairsInto(s.found.Keys))
	batch.Queue(selectOutbox, stmt.Args{"since": s.known.Since, "outbox": s.known.OutboxJSON()}).
		Query(scanPairsInto(s.found.Outbox))
}

// scanPairsInto is scanInto for floors that have two names.
func scanPairsInto[V any](floors map[string]map[string]V) func(pgx.Rows) error {
	return func(found pgx.Rows) error {
		var outer, inner string
		var floor V
		_, err := pgx.ForEachRow(found, []any{&outer, &inner, &floor}, func() error {
			if floors[outer] == nil {
				floors[outer] = make(map[string]V)
			}
			floors[outer][inner] = floor
			return nil
		})
		return err
	}
}

// floors returns the result. published has the floors of txsvc.published from
// just before the search. All keys keep their known floors if the search has not read
// them, or if too many wait.
func (s *rowSearch) floors(known *postgres.RowFloors, published map[string]int64) postgres.RowFloors {
	f := s.found
	f.HasOverdue = f.OfLeases().Before(f.Since)

	count := 0
	for _, keys := range f.Keys {
		count += len(keys)
	}
	if f.Keys == nil || count > maxKeys {
		f.HasFewKeys = f.Keys == nil && known.HasFewKeys
		f.Searches = known.Searches
		f.Outbox = known.Outbox
		f.Keys = known.Keys
		f.Topics = known.Topics
		f.Since = known.Since
		return f
	}

	f.HasFewKeys = true
	f.Topics = published
	return f
}

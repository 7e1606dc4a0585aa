// Package floors finds the positions where searches for waiting messages begin.
// From the front of an index, each search would pass all sent messages that no
// vacuum has removed, and no vacuum removes any while a snapshot is open.
//
// A floor stays below the first waiting message, and below the messages that may
// still come:
//
//  1. A running transaction may have taken a sequence number or read the clock; see
//     writerWatch.
//  2. A redelivery puts a parked message back, with its old sequence number, into
//     txsvc.published.
//  3. A repair makes delivered rows pending again. That changes txsvc.revision(),
//     and so ends the floors of all replicas at once.
//
// The state from which a floor follows is on the disk before the floor is used,
// so no crash brings back a message below it.
package floors

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// seqSlack is by how many sequence numbers a floor may stay behind. Passing
	// so few deleted rows costs less than raising the floor.
	seqSlack = 100
	// searchInterval is how long floors build on earlier ones. Then the whole
	// indexes are searched, in case somebody has inserted rows by hand. Beside an
	// old snapshot the interval doubles each time, like the cost of a search.
	searchInterval = time.Minute
	// clockTolerance is how far the database's clock may be set back unnoticed.
	clockTolerance = time.Second
	// keysInterval is how long keys keep their floors while none is searched often.
	// Finding these floors reads the dead rows of a whole lease.
	keysInterval = 5 * time.Second
	// shortWriterTime is how long most transactions last after they have taken a
	// sequence number.
	shortWriterTime = 3 * time.Millisecond
)

// Raiser keeps the floors of a database close to the waiting messages. A DB must
// have only one. It is safe for concurrent use.
type Raiser struct {
	db *postgres.DB

	mu            sync.Mutex
	snapshotWatch snapshotWatch
	writerWatch   writerWatch

	latest   reading
	searchAt time.Time // when the whole indexes are searched again, on the database's clock
	keysAt   time.Time // when the keys are read again, if they were too many
	deniedAt time.Time // when the server has last refused pg_locks

	keysReadAt time.Time // on the database's clock
}

// New returns a Raiser for the database.
func New(db *postgres.DB) *Raiser { return &Raiser{db: db} }

// RaiseFloors lets later searches of the topics begin behind the messages that
// were sent. It reports whether any floor has changed.
func (r *Raiser) RaiseFloors(ctx context.Context, topics []string) (changed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if time.Since(r.deniedAt) < sessions.HiddenTTL {
		return false, nil
	}

	before := r.db.Floors()
	writerWatch := r.writerWatch

	if err := r.raise(ctx, topics); err != nil {
		if sessions.IsDenied(err) {
			r.deniedAt = time.Now()
			r.db.SetFloors(postgres.Floors{})
		}
		return false, fmt.Errorf("looking for the first waiting messages: %w", err)
	}

	return r.writerWatch.next.seq != writerWatch.next.seq || r.writerWatch.safe.seq != writerWatch.safe.seq ||
		!maps.Equal(r.db.Floors().Published, before.Published), nil
}

func (r *Raiser) raise(ctx context.Context, topics []string) error {
	if err := r.snapshotWatch.check(ctx, r.db); err != nil {
		return err
	}

	now, err := readCounters(ctx, r.db, r.snapshotWatch.hasDeadRows)
	if err != nil {
		return err
	}
	known := r.keepValid(now, len(topics))

	mustSearch := !now.at.Before(r.searchAt)
	isClose := slices.Min(known.OfTopics(topics)) >= now.seq-seqSlack
	if isClose && !mustSearch && !r.snapshotWatch.hasDeadRows {
		return nil
	}

	if err := r.advance(ctx, now); err != nil {
		return err
	}

	// The time is set first, so that a search that fails does not stop the floors.
	if mustSearch {
		r.searchAt = now.at.Add(max(searchInterval, r.snapshotWatch.blockedTime()))
		known.Published = nil
		known.Common = 0
		known.Rows = postgres.RowFloors{}
	}

	raised, err := r.read(ctx, known, topics)
	if err != nil {
		return err
	}

	r.db.SetFloors(raised)
	return nil
}

// advance moves the safe reading on. A busy database always has running writers, so
// that reading stays one call behind. Among dead rows, each search pays for the
// distance, so advance looks again when short transactions have ended.
func (r *Raiser) advance(ctx context.Context, now reading) error {
	err := r.writerWatch.advance(ctx, r.db, now)

	isClose := r.writerWatch.safe.seq >= now.seq-seqSlack
	hasLongWriter := r.writerWatch.next.seq != now.seq
	if err != nil || isClose || hasLongWriter || !r.snapshotWatch.hasDeadRows {
		return err
	}

	pause.For(ctx, shortWriterTime)
	return r.writerWatch.advance(ctx, r.db, now)
}

// keepValid drops the floors that no longer hold, and returns the others.
func (r *Raiser) keepValid(now reading, topics int) postgres.Floors {
	known := *r.db.Floors()

	if !now.follows(r.latest) {
		known = postgres.Floors{}
		r.writerWatch = writerWatch{}
		r.searchAt = now.at.Add(searchInterval)
	}
	r.latest = now

	if known.Rows.Revision != now.revision {
		known.Rows = postgres.RowFloors{}
	}
	known.Origin = now.origin
	known.IsVacuumBlocked = r.snapshotWatch.blockedTime() > 0
	known.ScansTopics = r.snapshotWatch.favoursScan(topics)

	r.db.SetFloors(known)
	return known
}

// flushIfNeeded makes all that was read durable. Otherwise a crash could bring
// back a message or a sequence number below the floors. The origin would not show that,
// because the server keeps its start time when it recovers from a session's crash.
const flushIfNeeded = `SELECT CASE WHEN txsvc.may_be_lost() THEN txsvc.flush() END`

// read returns the floors that follow the known ones.
func (r *Raiser) read(ctx context.Context, known postgres.Floors, topics []string) (postgres.Floors, error) {
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)

	// A search from the front passes all dead rows, so it may take long.
	safe := r.writerWatch.safe
	readsRows := safe.revision != "" && safe.revision == r.latest.revision
	timeout := r.db.Timing().StatementTimeout
	if readsRows {
		timeout = postgres.LongTimeout
		batch.Queue(postgres.AllowLong)
	}

	// Messages move from txsvc.published to txsvc.transactions, so this comes first.
	published := queuePublished(batch, &known, topics, safe.seq)

	var found *rowSearch
	if readsRows {
		found = newRowSearch(&known.Rows, safe)
		found.queueLeases(batch, r.db.Timing().Lease())
		found.queueScheduled(batch, topics)
		found.queuePrepared(batch, r.db.PreparedKinds())
	}

	began := time.Now()
	readsKeys := readsRows && began.After(r.keysAt) && r.needsKeys(&known.Rows)
	if readsKeys {
		found.queueKeys(batch)
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	err := r.db.Write(ctx, func(conn sessions.Conn) error {
		if err := conn.SendBatch(ctx, batch).Close(); err != nil {
			return err
		}

		if !readsRows && maps.Equal(published, r.db.Floors().Published) {
			return nil
		}
		_, err := conn.Exec(ctx, flushIfNeeded)
		return err
	})

	known.Published = published
	known.Common = safe.seq
	if readsRows {
		known.Rows = found.floors(&r.db.Floors().Rows, published)
		known.Rows.Encode()
	}

	if readsKeys {
		r.keysReadAt = r.latest.at
	}
	if readsKeys && !known.Rows.HasFewKeys {
		r.keysAt = time.Now().Add(r.db.Budget().Charge("floors of keys", time.Since(began)))
	}

	return known, err
}

// needsKeys reports whether new floors for the keys are worth their cost.
func (r *Raiser) needsKeys(known *postgres.RowFloors) bool {
	return !known.HasFewKeys || known.Searches.IsHot() || r.latest.at.Sub(r.keysReadAt) >= keysInterval
}

// queuePublished adds the statement that finds the topics' floors in txsvc.published.
// The batch fills in the result.
func queuePublished(batch *pgx.Batch, known *postgres.Floors, topics []string, safe int64) map[string]int64 {
	published := make(map[string]int64, len(topics))
	for _, topic := range topics {
		published[topic] = safe
	}

	names, floors := known.Lookups(topics)
	batch.Queue(selectPublished, stmt.Args{
		"topics": names, "floors": floors, "scans": known.ScansTopics, "common": known.Common,
	}).Query(func(found pgx.Rows) error {
		var topic string
		var seq int64
		_, err := pgx.ForEachRow(found, []any{&topic, &seq}, func() error {
			if floor, isOwn := published[topic]; isOwn {
				published[topic] = min(floor, seq-1)
			}
			return nil
		})
		return err
	})

	return published
}

// scanInto returns a function that reads topics and their floors into the map.
func scanInto[V any](floors map[string]V) func(pgx.Rows) error {
	return func(found pgx.Rows) error {
		var topic string
		var floor V
		_, err := pgx.ForEachRow(found, []any{&topic, &floor}, func() error {
			floors[topic] = floor
			return nil
		})
		return err
	}
}

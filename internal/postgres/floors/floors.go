// Package floors finds the places where searches for waiting messages begin.
// From the front of an index, each search would pass all sent messages that no
// vacuum has removed, and no vacuum removes any while a snapshot is open.
//
// A floor stays below the first waiting message, and below the messages that may
// still come:
//
//  1. A running transaction may have taken a place or read the clock; see
//     settler.
//  2. A redelivery puts a parked message back at its old place in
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
	// placeSlack is the number of places that a floor may stay behind. Passing
	// so few deleted rows costs less than raising the floor.
	placeSlack = 100
	// searchInterval is how long floors build on earlier ones. Then the whole
	// indexes are searched, in case somebody has inserted rows by hand. Beside an
	// old snapshot the interval doubles each time, like the cost of a search.
	searchInterval = time.Minute
	// clockTolerance is how far the database's clock may be set back unnoticed.
	clockTolerance = time.Second
	// linesInterval is how long lines keep their floors while none is searched often.
	// Finding these floors reads the dead rows of a whole lease.
	linesInterval = 5 * time.Second
	// shortWriterTime is how long most transactions last after they have taken a place.
	shortWriterTime = 3 * time.Millisecond
)

// Raiser keeps the floors of a database close to the waiting messages. A DB must
// have only one. It is safe for concurrent use.
type Raiser struct {
	db *postgres.DB

	mu      sync.Mutex
	horizon horizon
	settler settler

	latest   moment
	searchAt time.Time // when the whole indexes are searched again, on the database's clock
	linesAt  time.Time // when the lines are read again, if they were too many
	deniedAt time.Time // when the server has last refused pg_locks

	linesReadAt time.Time // on the database's clock
}

// New returns a Raiser for the database.
func New(db *postgres.DB) *Raiser { return &Raiser{db: db} }

// RaiseFloors lets later searches of the topics begin behind the messages that
// were sent. It reports whether any place has changed.
func (r *Raiser) RaiseFloors(ctx context.Context, topics []string) (changed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if time.Since(r.deniedAt) < sessions.HiddenTTL {
		return false, nil
	}

	before := r.db.Floors()
	settler := r.settler

	if err := r.raise(ctx, topics); err != nil {
		if sessions.IsDenied(err) {
			r.deniedAt = time.Now()
			r.db.SetFloors(postgres.Floors{})
		}
		return false, fmt.Errorf("looking for the first waiting messages: %w", err)
	}

	return r.settler.next.place != settler.next.place || r.settler.settled.place != settler.settled.place ||
		!maps.Equal(r.db.Floors().Published, before.Published), nil
}

func (r *Raiser) raise(ctx context.Context, topics []string) error {
	if err := r.horizon.check(ctx, r.db); err != nil {
		return err
	}

	now, err := readMoment(ctx, r.db, r.horizon.hasDeadRows)
	if err != nil {
		return err
	}
	known := r.keepValid(now, len(topics))

	mustSearch := !now.at.Before(r.searchAt)
	isClose := slices.Min(known.OfTopics(topics)) >= now.place-placeSlack
	if isClose && !mustSearch && !r.horizon.hasDeadRows {
		return nil
	}

	if err := r.settle(ctx, now); err != nil {
		return err
	}

	// The time is set first, so that a search that fails does not stop the floors.
	if mustSearch {
		r.searchAt = now.at.Add(max(searchInterval, r.horizon.blockedTime()))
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

// settle moves the settled moment on. A busy database always has running writers, so
// that moment stays one call behind. Among dead rows, each search pays for the
// distance, so settle looks again when short transactions have ended.
func (r *Raiser) settle(ctx context.Context, now moment) error {
	err := r.settler.settle(ctx, r.db, now)

	isClose := r.settler.settled.place >= now.place-placeSlack
	hasLongWriter := r.settler.next.place != now.place
	if err != nil || isClose || hasLongWriter || !r.horizon.hasDeadRows {
		return err
	}

	pause.For(ctx, shortWriterTime)
	return r.settler.settle(ctx, r.db, now)
}

// keepValid drops the floors that no longer hold, and returns the others.
func (r *Raiser) keepValid(now moment, topics int) postgres.Floors {
	known := *r.db.Floors()

	if !now.follows(r.latest) {
		known = postgres.Floors{}
		r.settler = settler{}
		r.searchAt = now.at.Add(searchInterval)
	}
	r.latest = now

	if known.Rows.Revision != now.revision {
		known.Rows = postgres.RowFloors{}
	}
	known.Origin = now.origin
	known.IsVacuumBlocked = r.horizon.blockedTime() > 0
	known.ScansTopics = r.horizon.favoursScan(topics)

	r.db.SetFloors(known)
	return known
}

// flushIfNeeded makes all that was read durable. Otherwise a crash could bring
// back a message or a place below the floors. The origin would not show that,
// because the server keeps its start time when it recovers from a session's crash.
const flushIfNeeded = `SELECT CASE WHEN txsvc.may_be_lost() THEN txsvc.flush() END`

// read returns the floors that follow the known ones.
func (r *Raiser) read(ctx context.Context, known postgres.Floors, topics []string) (postgres.Floors, error) {
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)

	// A search from the front passes all dead rows, so it may take long.
	settled := r.settler.settled
	readsRows := settled.revision != "" && settled.revision == r.latest.revision
	timeout := r.db.Timing().StatementTimeout
	if readsRows {
		timeout = postgres.LongTimeout
		batch.Queue(postgres.AllowLong)
	}

	// Messages move from txsvc.published to txsvc.transactions, so this comes first.
	published := queuePublished(batch, &known, topics, settled.place)

	var found *survey
	if readsRows {
		found = newSurvey(&known.Rows, settled)
		found.queueLeases(batch, r.db.Timing().Lease())
		found.queueScheduled(batch, topics)
		found.queuePrepared(batch, r.db.PreparedKinds())
	}

	began := time.Now()
	readsLines := readsRows && began.After(r.linesAt) && r.needsLines(&known.Rows)
	if readsLines {
		found.queueLines(batch)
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
	known.Common = settled.place
	if readsRows {
		known.Rows = found.floors(&r.db.Floors().Rows, published)
		known.Rows.Encode()
	}

	if readsLines {
		r.linesReadAt = r.latest.at
	}
	if readsLines && !known.Rows.HasFewKeys {
		r.linesAt = time.Now().Add(r.db.Budget().Charge("floors of keys", time.Since(began)))
	}

	return known, err
}

// needsLines reports whether new floors for the lines are worth their cost.
func (r *Raiser) needsLines(known *postgres.RowFloors) bool {
	return !known.HasFewKeys || known.Searches.IsHot() || r.latest.at.Sub(r.linesReadAt) >= linesInterval
}

// queuePublished adds the statement that finds the topics' floors in txsvc.published.
// The batch fills in the result.
func queuePublished(batch *pgx.Batch, known *postgres.Floors, topics []string, settled int64) map[string]int64 {
	published := make(map[string]int64, len(topics))
	for _, topic := range topics {
		published[topic] = settled
	}

	names, floors := known.Lookups(topics)
	batch.Queue(selectPublished, stmt.Args{
		"topics": names, "floors": floors, "scans": known.ScansTopics, "common": known.Common,
	}).Query(func(found pgx.Rows) error {
		var topic string
		var place int64
		_, err := pgx.ForEachRow(found, []any{&topic, &place}, func() error {
			if floor, isOwn := published[topic]; isOwn {
				published[topic] = min(floor, place-1)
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

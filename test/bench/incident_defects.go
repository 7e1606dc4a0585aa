package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// defects counts the differences between answers, rows and messages.
type defects struct {
	Lost        int `json:"lost"`         // committed or accepted, but not in the topic
	Undelivered int `json:"undelivered"`  // not in the topic either, but still waiting in the service
	Doubled     int `json:"doubled"`      // copies beyond the first
	OutOfOrder  int `json:"out_of_order"` // behind a later commit of their key, or in another queue
	Uncommitted int `json:"uncommitted"`  // in the topic, but without a row
	Missed      int `json:"missed"`       // in the topic, but the consumer group never got it
}

func (d defects) count() int {
	return d.Lost + d.Undelivered + d.Doubled + d.OutOfOrder + d.Uncommitted + d.Missed
}

// noteRow is the business change of one request. An ordered kind inserts it
// under its key's lock, so seq gives the order of that key's commits.
type noteRow struct {
	key string
	seq int64
}

// evidence is all that is known about the requests, by their numbers.
type evidence struct {
	way      way
	ordered  map[int]bool // further ordered requests, which the way does not know
	accepted []int
	rows     map[int]noteRow
	queues   [][]int
	waiting  int // messages that the service still has to send
}

// findDefects compares the topic with the rows, after the clients have stopped.
// It covers the deployment's whole life, so a copy that comes after the end of
// its cell counts in the next cell.
func (d *deployment) findDefects(ctx context.Context) (defects, error) {
	db, err := pgx.Connect(ctx, d.databaseURL)
	if err != nil {
		return defects{}, fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close(ctx)

	deadline := time.Now().Add(d.bench.Incidents.drain)
	for wait := 200 * time.Millisecond; ; wait = min(2*wait, 2*time.Second) {
		pause.For(ctx, wait)
		e, err := d.readEvidence(ctx, db)
		if err != nil {
			return defects{}, err
		}

		// A waiting row can still double a message that is visible already.
		found := e.defects()
		if found.Lost+e.waiting == 0 || time.Now().After(deadline) {
			return found, nil
		}
	}
}

const countWaiting = `SELECT (SELECT count(*) FROM txsvc.published)
  + (SELECT count(*) FROM txsvc.transactions WHERE delivery = 'pending')
  + (SELECT count(*) FROM txsvc.transactions WHERE delivery = 'scheduled')`

// readEvidence counts the waiting messages before it reads the topic, so that a
// message that is sent in between does not look lost.
func (d *deployment) readEvidence(ctx context.Context, db *pgx.Conn) (e evidence, err error) {
	e = evidence{way: d.way, accepted: d.clients.accepted}
	if err := db.QueryRow(ctx, countWaiting).Scan(&e.waiting); err != nil {
		return e, fmt.Errorf("counting the waiting messages: %w", err)
	}

	if err := d.topic.readNew(ctx); err != nil {
		return e, err
	}
	e.queues = d.topic.numbers[:]

	e.rows, err = readNotes(ctx, db, `true`)
	return e, err
}

// querier is a connection or a pool.
type querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// readNotes returns the notes that meet a condition in SQL, by their numbers.
func readNotes(ctx context.Context, db querier, condition string, args ...any) (map[int]noteRow, error) {
	var n int
	var row noteRow
	notes := make(map[int]noteRow)

	// ForEachRow also returns the error of Query.
	rows, _ := db.Query(ctx, `SELECT n, shard_key, seq FROM bench.incident_notes WHERE `+condition, args...)
	_, err := pgx.ForEachRow(rows, []any{&n, &row.key, &row.seq}, func() error {
		notes[n] = row
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the notes: %w", err)
	}

	return notes, nil
}

func (e evidence) isOrdered(n int) bool { return e.ordered[n] || e.way.isOrdered(n) }

func (e evidence) defects() (found defects) {
	type place struct {
		queue int
		seq   int64
	}
	newest := map[string]place{}
	visible := map[int]bool{}

	for queue, numbers := range e.queues {
		for _, n := range numbers {
			row, committed := e.rows[n]
			if !committed {
				found.Uncommitted++
				continue
			}

			before, hasBefore := newest[row.key]
			switch {
			case visible[n]:
				found.Doubled++
			case e.isOrdered(n) && hasBefore && (before.queue != queue || before.seq > row.seq):
				found.OutOfOrder++
			default:
				newest[row.key] = place{queue, row.seq}
			}
			visible[n] = true
		}
	}

	missing := len(e.rows) - len(visible)
	found.Undelivered = min(missing, e.waiting)
	found.Lost = missing - found.Undelivered

	for _, n := range e.accepted {
		if _, committed := e.rows[n]; !committed {
			found.Lost++
		}
	}
	return found
}

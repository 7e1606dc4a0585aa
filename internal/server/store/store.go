// Package store joins the PostgreSQL adapters into the store of one replica.
package store

import (
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/localtx"
	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/postgres/floors"
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/postgres/leases"
	"github.com/txsvc/txsvc/internal/postgres/losses"
	"github.com/txsvc/txsvc/internal/postgres/prepared"
	"github.com/txsvc/txsvc/internal/postgres/published"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// Store joins the PostgreSQL adapters for requests, deliveries, the router and
// /readyz.
type Store struct {
	*postgres.DB
	*rows.Table
	*rows.Marks
	*leases.Claims
	*leases.Leases
	*watermarks.Producers
	*history.Log
	*accepted.Lists
	*localtx.Runner
	*prepared.Decisions
	*published.Messages
	*losses.Repairs
	*floors.Raiser // stores on the same DB have to share it

	Residue *residue.Watcher
	Clock   *upkeep.Clock
}

// New returns a store on the database. started is the time since which the
// store watches the database's clock. Stores on the same DB share the watcher.
func New(
	db *postgres.DB,
	watcher *residue.Watcher,
	programs map[string]task.Program,
	bodies txn.Bodies,
	started time.Time,
	log *slog.Logger,
) *Store {
	tracker := watermarks.NewTracker()
	producers := watermarks.New(db, tracker, log)
	marks := rows.NewMarks(db, tracker, bodies, log)
	table := rows.New(db, marks, producers)
	clock := upkeep.NewClock(db, started, log)

	return &Store{
		DB:        db,
		Table:     table,
		Decisions: prepared.New(db, table),
		Marks:     marks,
		Claims:    leases.NewClaims(db, clock),
		Leases:    leases.New(db, tracker),
		Producers: producers,
		Log:       history.New(db, log),
		Lists:     accepted.New(db),
		Runner:    localtx.New(db, table, tracker, watcher, programs),
		Messages:  published.New(db, bodies.KeptTopics...),
		Repairs:   losses.New(db, bodies, log),
		Raiser:    floors.New(db),
		Residue:   watcher,
		Clock:     clock,
	}
}

// Close ends the local transactions that are left. The database stays open.
func (s *Store) Close() { s.Runner.Close() }

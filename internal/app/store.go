package app

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/localtx"
	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/postgres/clock"
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/postgres/leases"
	"github.com/txsvc/txsvc/internal/postgres/prepared"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/postgres/published"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// store joins the PostgreSQL adapters for requests, deliveries, the router and /readyz.
type store struct {
	*postgres.DB
	*rows.Table
	*rows.Marks
	*leases.Claims
	*leases.Leases
	*producers.Producers
	*history.Log
	*accepted.Lists
	*localtx.Runner
	*prepared.Decisions
	*published.Messages

	residue *residue.Watcher
	clock   *clock.Watch
}

// newStore returns a store on the database. retains names the kinds whose message bodies stay in their rows after delivery.
func newStore(db *postgres.DB, programs map[string]task.Program, retains []string, log *slog.Logger) *store {
	self := producers.NewSelf()
	known := producers.New(db, self, log)
	marks := rows.NewMarks(db, self, retains, log)
	table := rows.New(db, marks, known)
	watcher, watch := residue.New(db, log), clock.New(db, time.Now(), log)
	return &store{
		DB: db, Table: table, Decisions: prepared.New(db, table), Marks: marks, Claims: leases.NewClaims(db, watch), Leases: leases.New(db, self), Producers: known,
		Log: history.New(db, log), Lists: accepted.New(db), Runner: localtx.New(db, table, self, watcher, programs), Messages: published.New(db), residue: watcher, clock: watch,
	}
}

// Close ends the local transactions that are left. The database stays open.
func (s *store) Close() { s.Runner.Close() }

func openDatabase(ctx context.Context, url string, timing txn.Timing, log *slog.Logger) (*postgres.DB, error) {
	db, err := postgres.Open(ctx, url, timing, log)
	if err != nil {
		return nil, fmt.Errorf("TXSVC_DATABASE_URL: %w", err)
	}
	return db, nil
}

// Package residue removes what a local transaction leaves in its session, so
// that the next transaction does not meet it: a setting, a lock of the session,
// a temporary table. Most transactions leave nothing: their statements are
// plain, and so is the stored code that they can reach, for example through
// triggers. After every other transaction, the session is reset in the same
// round trip. The reset also looks for leftovers that it cannot remove; if it
// finds any, the session is closed. Behind a pooler, the service saves the
// session's settings when a transaction begins, and restores them afterwards.
package residue

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Residue says what may be left in a session. Each value includes the smaller ones.
type Residue int

// The sorts of residue.
const (
	None  Residue = iota
	State         // settings that a stored function names, a role, locks of the session
	Any           // also other settings, temporary objects, cursors, LISTEN, and whatever else SQL can leave
)

// Watcher knows what statements and the code in the database can leave in a
// session. It is safe for concurrent use.
type Watcher struct {
	db         *postgres.DB
	log        *slog.Logger
	latestScan atomic.Pointer[codeScan]
}

// New returns a Watcher of the database. Until its first look at the database's
// code, it assumes that every local transaction can leave something in its
// session.
func New(db *postgres.DB, log *slog.Logger) *Watcher {
	s := &Watcher{db: db, log: log}
	s.latestScan.Store(&codeScan{hasFailed: true})

	return s
}

// Of returns what a statement, and the stored code that it can reach, can leave in
// a session.
func (s *Watcher) Of(sql string) Residue { return s.latestScan.Load().of(sql) }

// KnowsCode reports whether the last search of the database's code has succeeded.
// Otherwise Of may miss stored code.
func (s *Watcher) KnowsCode() bool { return !s.latestScan.Load().hasFailed }

const scanInterval = 10 * time.Second

// codeVersion returns a text that changes with the rows that scanCode reads.
// It costs a small part of that search.
const codeVersion = `SELECT concat(count(*), ' ', sum(hashtextextended(version::text, 0))) FROM (
		SELECT xmin FROM pg_catalog.pg_proc WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_namespace WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_rewrite WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_attrdef WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_constraint WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_policy
		UNION ALL SELECT xmin FROM pg_catalog.pg_depend WHERE objid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_trigger WHERE oid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_index WHERE indexrelid >= 16384
		UNION ALL SELECT xmin FROM pg_catalog.pg_type WHERE oid >= 16384) AS code (version)`

// Run searches the code in the database whenever it has changed, until ctx is done.
func (s *Watcher) Run(ctx context.Context) {
	searched := "" // the version of the last successful search

	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		began := time.Now()

		version, err := postgres.Value[string](ctx, s.db, codeVersion)
		if err != nil || version != searched {
			searched = version
			if err := s.Refresh(ctx); err != nil {
				searched = ""
				s.log.DebugContext(ctx,
					"failed to inspect the database's code; resetting sessions after each transaction", "error", err)
			}
		}

		return max(scanInterval, s.db.Budget().Charge("stored code", time.Since(began)))
	})
}

// Refresh searches the code in the database once. If it finds new code that can
// leave residue, it closes all sessions of the pool, because that code may
// already have run in them.
func (s *Watcher) Refresh(ctx context.Context) error {
	scan, err := scanCode(ctx, s.db)
	if err != nil {
		last := s.latestScan.Load()
		scan = &codeScan{byWord: last.byWord, everywhere: last.everywhere, hasFailed: true}
		scan.isDenied = last.isDenied || sessions.IsDenied(err)
		err = fmt.Errorf("reading the database's catalogs: %w", err)
	}

	previous := s.latestScan.Swap(scan)
	if scan.exceeds(previous) {
		s.db.Pool().Reset()
	}

	return err
}

// Package residue removes what a local transaction leaves in its session, so
// that the next transaction does not meet it: a setting, a lock of the session,
// a temporary table. Most transactions leave nothing: their statements are
// plain, and so is the stored code that they can reach, for example through
// triggers. After every other transaction, the session is reset in the same
// round trip. The reset also looks for leftovers that it cannot remove; if it
// finds any, the session is closed. Behind a pooler, the service saves the
// session's settings before such a transaction, and restores them afterwards.
//
// A background scan finds the stored code, so requests never search it. When the
// scan finds new code, the sessions in which that code may have run are replaced.
package residue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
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
	unnoticed  unnoticed
	searched   string // the version of the last successful search; only look uses it

	// firstScan is closed when a search has succeeded, or was denied. It is nil before Start.
	firstScan chan struct{}
}

// New returns a Watcher of the database. Until its first look at the database's
// code, it assumes that every local transaction can leave something in a
// direct session. Behind a pooler, transactions wait for that look; see Start.
func New(db *postgres.DB, log *slog.Logger) *Watcher {
	s := &Watcher{db: db, log: log, unnoticed: unnoticed{pool: db.Pool(), wake: make(chan struct{}, 1)}}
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

// Start searches the code before the first request, if the database is behind a
// pooler. A direct session needs no such wait, because it can be reset fully.
func (s *Watcher) Start(ctx context.Context) {
	s.firstScan = make(chan struct{})
	if s.db.Pool().IsPooled() {
		s.look(ctx)
	}
}

// AwaitFirstScan delays the transactions of a pooled session if Start could not search
// the code, for example because the database was down.
func (s *Watcher) AwaitFirstScan(ctx context.Context, session *sessions.Session) error {
	if !session.Pooled() || !s.lacksFirstScan() {
		return nil
	}

	select {
	case <-s.firstScan:
		return nil
	case <-ctx.Done():
		return txn.DatabaseUnavailable(ctx.Err(), "the service has yet to read the database's functions")
	}
}

func (s *Watcher) lacksFirstScan() bool {
	select {
	case <-s.firstScan:
		return false
	default:
		return s.firstScan != nil
	}
}

// Run searches the code in the database whenever it has changed, until ctx is done.
func (s *Watcher) Run(ctx context.Context) {
	pause.Loop(ctx, s.unnoticed.wake, func(ctx context.Context) time.Duration {
		took := s.look(ctx)
		if s.lacksFirstScan() && took < s.db.Timing().StatementTimeout {
			return s.db.Timing().FirstBackoff
		}
		return max(scanInterval, s.db.Budget().Charge("stored code", took))
	})

	// A pooler's sessions outlast the process, and a deployment often creates new code
	// just before it stops the service.
	if s.db.Pool().IsPooled() {
		last, cancel := s.db.Bounded(context.WithoutCancel(ctx))
		defer cancel()
		s.look(last)
	}
}

// look searches the code if it has changed, and removes what unnoticed code has left.
// It returns the time of the search.
func (s *Watcher) look(ctx context.Context) time.Duration {
	began := time.Now()

	version, err := postgres.Value[string](ctx, s.db, codeVersion)
	version += strconv.FormatBool(s.db.Pool().IsPooled()) // a pooler needs more from the search
	if err != nil || version != s.searched {
		s.searched = version
		if err := s.search(ctx); err != nil {
			s.searched = ""
			s.log.DebugContext(ctx, "failed to inspect the database's code; retrying", "error", err)
		}
	}
	took := time.Since(began)

	if err := s.removeUnnoticed(ctx); err != nil && ctx.Err() == nil {
		s.log.WarnContext(ctx, "failed to replace the connection pooler's sessions after new code has run; retrying",
			"error", err)
	}

	return took
}

// Refresh searches the code in the database once, and removes what unnoticed code
// has left.
func (s *Watcher) Refresh(ctx context.Context) error {
	return errors.Join(s.search(ctx), s.removeUnnoticed(ctx))
}

func (s *Watcher) removeUnnoticed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, postgres.LongTimeout)
	defer cancel()

	return s.unnoticed.remove(ctx)
}

// search makes a new scan. If it finds new code that can leave residue, all sessions
// have to be replaced, because that code may already have run in them.
func (s *Watcher) search(ctx context.Context) error {
	scan, err := scanCode(ctx, s.db)
	if err != nil {
		last := s.latestScan.Load()
		settings := scan.settings
		if len(settings) == 0 {
			settings = last.settings
		}

		scan = &codeScan{byWord: last.byWord, everywhere: last.everywhere, settings: settings, hasFailed: true}
		scan.isDenied = last.isDenied || sessions.IsDenied(err)
		err = fmt.Errorf("reading the database's catalogs: %w", err)
	}

	previous := s.latestScan.Swap(scan)
	switch isPooled := s.db.Pool().IsPooled(); {
	case scan.exceedsPooled(previous) && isPooled:
		previous.missedCode.Store(true)
		s.unnoticed.suspect()
	case !isPooled && scan.exceeds(previous):
		s.db.Pool().Reset()
	}

	if (err == nil || scan.isDenied) && s.lacksFirstScan() {
		close(s.firstScan)
	}

	return err
}

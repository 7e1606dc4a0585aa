package watermarks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Producers knows the processes that work on this database, and writes the
// watermark of this one. It is safe for concurrent use.
type Producers struct {
	*Tracker
	db     Database
	log    *slog.Logger
	prefix atomic.Pointer[string] // of this process; nil until Register

	isVacuumBlocked func() bool

	flushing sync.Mutex  // one flush at a time
	ceilings []time.Time // ceiling of the last successful flush, and of later ones that may have succeeded; empty: none

	mu       sync.Mutex
	searches map[string]searchSchedule // dead processes, by prefix
}

// searchSchedule says when a dead process is checked again for rows that it left.
type searchSchedule struct {
	first, next time.Time
}

// Database has the database operations of Producers. Each method is one
// transaction, and sets its own time limit.
type Database interface {
	// Write writes a watermark. After an error, the write may have happened, or
	// may still happen. After ErrLost, the watermark is certainly not stored,
	// but w.HandOver, w.Times and w.Late are.
	Write(ctx context.Context, prefix string, w Watermark) error
	// Last returns the stored VisibleBefore; zero: there is none.
	Last(ctx context.Context, prefix string) (time.Time, error)
	// HandOverSince hands over the tracked rows of a process that began in
	// [from, to). It returns their number, which is limited, so call it until
	// it returns 0.
	HandOverSince(ctx context.Context, prefix string, from, to time.Time) (int64, error)
	// Forget deletes processes that have written no watermark for 30 days and
	// left no rows to adopt. It keeps the process with the given prefix.
	Forget(ctx context.Context, prefix string) error
	// OwnHalf reports whether the process is known, or the row of the id names
	// the half message.
	OwnHalf(ctx context.Context, prefix, id, uniqKey string) (bool, error)
	// UnderWay reports whether a process may still work on an attempt that
	// began at the given time or before. It is false if the process has written
	// no watermark for the length of a lease.
	UnderWay(ctx context.Context, prefix string, by time.Time) (bool, error)
	// Silent returns the processes that have written no watermark for the
	// length of a lease, and may have left rows to adopt.
	Silent(ctx context.Context) (prefixes []string, err error)
	// Adopt makes rows pending that a dead process has left: tracked rows older
	// than a lease that its watermark has not passed, and its exceptions. It
	// handles a limited number, and returns how many.
	Adopt(ctx context.Context, prefix string) (adopted int64, err error)
}

// Watermark is what one flush writes about a process, in one database
// transaction. Its time bounds refer to the start times of the process's
// attempts (created_at).
type Watermark struct {
	// PassedBefore is the watermark: all tracked rows that began before it are
	// visible, except HandOver and Exceptions.
	PassedBefore time.Time
	// Exceptions are attempts under way that the watermark has passed, oldest
	// first. There are few, and usually none.
	Exceptions    []time.Time
	VisibleBefore time.Time // the oldest exception, or PassedBefore if there is none
	EndedBefore   time.Time // no attempt that began before it is under way
	Ceiling       time.Time // no tracked row begins at or after it until the next flush; it grows with each flush
	HandOver      []string  // ids of tracked rows that become pending
	Times         []byte    // when messages became visible, see VisibleAt; empty: nothing is known
	Late          []Late    // exceptions of earlier watermarks that are now visible
	// After has the ceilings of earlier flushes. Write returns ErrLost unless
	// the database has one of them. If After is empty, Write does not check.
	After []time.Time
	// Durable makes Write wait until PostgreSQL's write-ahead log is on disk.
	// Otherwise a crash can lose the watermark, which is safe, because the
	// previous one is still true.
	Durable bool
}

// Late is a tracked row that was an exception, with the time when its message
// became visible.
type Late struct{ CreatedAt, VisibleAt time.Time }

// ErrLost says that the database has lost the previous watermark, and with it
// everything that was written later. Its server was restarted, or a standby has
// taken over that lacked the last commits.
var ErrLost = errors.New("the last watermark is not in the database any more")

// New returns the Producers of the database.
func New(db *postgres.DB, tracker *Tracker, log *slog.Logger) *Producers {
	s := On(In(db), tracker, log)
	s.isVacuumBlocked = func() bool { return db.Floors().IsVacuumBlocked }
	return s
}

// In returns the implementation of Database that runs SQL on db.
func In(db *postgres.DB) Database { return table{db} }

// On is New for another implementation of Database.
func On(db Database, tracker *Tracker, log *slog.Logger) *Producers {
	return &Producers{
		Tracker:         tracker,
		db:              db,
		log:             log,
		isVacuumBlocked: func() bool { return false },
		searches:        make(map[string]searchSchedule),
	}
}

// Register stores that this process works on this database; see OwnHalf. prefix
// is the beginning of its message ids. From then on, its rows can be tracked.
func (s *Producers) Register(ctx context.Context, prefix string) error {
	s.prefix.Store(&prefix)

	// Later rows rely on this entry, so it has to be as durable as they are.
	if err := s.flush(ctx, true); err != nil {
		return fmt.Errorf("registering this process: %w", err)
	}

	return s.db.Forget(ctx, prefix)
}

// KeepTrack writes watermarks until ctx is done, and then a last one.
func (s *Producers) KeepTrack(ctx context.Context) {
	failing := failureLog{log: s.log, warnings: rate.Sometimes{Interval: warnInterval}}
	pause.Loop(ctx, s.wake, func(ctx context.Context) time.Duration {
		delay := flushDelay
		if s.isVacuumBlocked() && !s.hasHandOvers() {
			delay = blockedFlushDelay
		}
		if !pause.For(ctx, delay) {
			return 0
		}

		err := s.Flush(ctx)
		next := heartbeatInterval
		switch {
		case err != nil:
			next = flushRetryDelay
		case s.isBehind(): // flush again soon, so that attempts which hold the watermark back become exceptions
			next = exceptionAge
		}

		if ctx.Err() == nil {
			failing.record(ctx, err)
		}
		return max(next-delay, 0)
	})

	s.finish(context.WithoutCancel(ctx))
}

// Flush writes the watermark, and hands over the rows that need it.
func (s *Producers) Flush(ctx context.Context) error {
	if s.prefix.Load() == nil {
		return nil
	}
	return s.flush(ctx, false)
}

// finish writes the last watermark. If no attempt is under way, that leaves
// other processes no rows to adopt.
func (s *Producers) finish(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastFlushTimeout)
	defer cancel()

	if s.prefix.Load() == nil {
		return
	}

	s.stop()
	for {
		more := s.hasHandOvers()
		if err := s.flush(ctx, false); err != nil {
			s.log.WarnContext(ctx, "failed to record the last deliveries at shutdown; "+
				"other replicas will look for these messages in their queues", "error", err)
			return
		}
		if !more {
			return
		}
	}
}

func (s *Producers) flush(ctx context.Context, durable bool) error {
	s.flushing.Lock()
	defer s.flushing.Unlock()

	err := s.write(ctx, s.snapshot(), durable, s.ceilings)
	if errors.Is(err, ErrLost) {
		return s.recover(ctx)
	}
	return err
}

// write writes a snapshot. after has the ceilings of earlier flushes, one of
// which must be in the database.
func (s *Producers) write(ctx context.Context, w snapshot, durable bool, after []time.Time) error {
	// Rows that are handed over are forgotten in memory, so a crash of the
	// database must not undo the handover.
	m := w.watermark(durable || len(w.handOvers) > 0)
	m.After = after

	if len(s.ceilings) >= maxUnconfirmedCeilings {
		s.ceilings = s.ceilings[:1]
	}
	s.ceilings = append(slices.Clip(s.ceilings), m.Ceiling) // the write may succeed even if no answer comes

	if err := s.db.Write(ctx, *s.prefix.Load(), m); err != nil {
		return err
	}

	s.ceilings = []time.Time{m.Ceiling}
	s.markWritten(w)
	return nil
}

// recover hands over all rows since the watermark that the database still has,
// because the database has lost later ones. Deliveries then find out again
// which of these messages are visible.
func (s *Producers) recover(ctx context.Context) error {
	prefix := *s.prefix.Load()
	since, err := s.db.Last(ctx, prefix)
	if err != nil {
		return err
	}

	if since.IsZero() { // the row of this process is gone, as after a reset
		since = time.Now().Add(-recheckWindow)
	}
	if since.Before(s.first) {
		since = s.first
	}

	w := s.snapshot() // uncommitted rows are not before this watermark, or are its exceptions
	to := fromMicros(w.now)
	all := int64(0)
	for {
		n, err := s.db.HandOverSince(ctx, prefix, since, to)
		if err != nil {
			return err
		}
		all += n
		if n == 0 {
			break
		}
	}

	s.log.WarnContext(ctx, "the database has lost commits; searching the queues for the recent messages",
		"messages", all, "since", since)
	return s.write(ctx, w, true, nil)
}

// OwnHalf reports whether a half message belongs to a process that works on
// this database. A row can name the half message even if txsvc.producers lacks
// its process.
func (s *Producers) OwnHalf(ctx context.Context, id, uniqKey string) (bool, error) {
	if s.isSelf(uniqKey) {
		return true, nil
	}
	return s.db.OwnHalf(ctx, txn.ProducerOf(uniqKey), id, uniqKey)
}

func (s *Producers) isSelf(uniqKey string) bool {
	prefix := s.prefix.Load()
	return prefix != nil && *prefix == txn.ProducerOf(uniqKey)
}

// UnderWay reports whether the attempt that stored a half message may still be
// under way, so that it is too early for a fence. storedAt is on the clock of
// the attempt's process. UnderWay is false for another process that has written
// no watermark for the length of a lease.
func (s *Producers) UnderWay(ctx context.Context, uniqKey string, storedAt time.Time) (bool, error) {
	storedAt = storedAt.Add(time.Millisecond) // the message only has milliseconds
	if s.isSelf(uniqKey) {
		return s.oldest() <= micros(storedAt), nil
	}
	return s.db.UnderWay(ctx, txn.ProducerOf(uniqKey), storedAt)
}

// Adopt hands over the rows of dead processes: tracked rows whose messages are
// not known to be visible become pending. It returns how many.
func (s *Producers) Adopt(ctx context.Context) (adopted int64, err error) {
	gone, err := s.db.Silent(ctx)
	if err != nil {
		return 0, err
	}

	for _, prefix := range s.dueProcesses(gone) {
		n, err := s.db.Adopt(ctx, prefix)
		if err != nil {
			return adopted, err
		}
		adopted += n
		s.scheduleSearch(prefix, n)
	}

	return adopted, nil
}

// dueProcesses returns the dead processes that have to be checked now, and forgets
// processes that are alive again.
func (s *Producers) dueProcesses(gone []string) (dueProcesses []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	searches := make(map[string]searchSchedule, len(gone))
	for _, prefix := range gone {
		l, ok := s.searches[prefix]
		if !ok {
			l.first = time.Now()
		}
		if !time.Now().Before(l.next) {
			dueProcesses = append(dueProcesses, prefix)
		}
		searches[prefix] = l
	}

	s.searches = searches
	return dueProcesses
}

// scheduleSearch schedules the next search for rows of a dead process: at once
// if this search found some, and otherwise after a growing pause, because a
// late commit becomes less likely.
func (s *Producers) scheduleSearch(prefix string, found int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	l := s.searches[prefix]
	if found == 0 {
		l.next = time.Now().Add(min(max(time.Since(l.first)/searchPauseDivisor, minSearchPause), maxSearchPause))
	}
	s.searches[prefix] = l
}

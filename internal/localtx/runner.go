package localtx

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Runner runs local transactions. It is safe for concurrent use.
type Runner struct {
	db       *postgres.DB
	rows     *rows.Table
	tracked  *watermarks.Tracker
	residue  *residue.Watcher
	programs map[string]task.Program // by kind
	timing   txn.Timing
	lease    time.Duration
	slots    *slots
	batcher  *batcher
	roles    sync.Map // the names of the kinds that are known to take another role

	closing       context.Context
	close         context.CancelFunc
	commitWaiters sync.WaitGroup // goroutines that still wait for a COMMIT after its request was answered
}

// New returns a Runner for the programs, which are keyed by kind. The caller
// should run the watcher: until it has searched the database's code, every
// session is reset after each transaction.
func New(
	db *postgres.DB,
	table *rows.Table,
	tracked *watermarks.Tracker,
	watcher *residue.Watcher,
	programs map[string]task.Program,
) *Runner {
	// With these statements, the watcher also cleans up after other processes.
	for _, p := range programs {
		if p, isSQL := p.(task.SQL); isSQL {
			for _, s := range p.Statements {
				watcher.Of(s.Text)
			}
		}
	}

	closing, cancel := context.WithCancel(context.Background())

	s := &Runner{
		db:       db,
		rows:     table,
		tracked:  tracked,
		residue:  watcher,
		programs: programs,
		timing:   db.Timing(),
		lease:    db.Timing().Lease(),
		slots:    newSlots(db.Pool().Capacity, len(programs) > 1),
		closing:  closing,
		close:    cancel,
	}
	s.batcher = &batcher{runner: s, stats: make(map[string]*kindStats)}

	return s
}

// Close stops waiting for COMMITs that no standby confirms, so that the
// database can be closed. It does not cancel them: PostgreSQL continues them.
// Run must not be called after Close.
func (s *Runner) Close() {
	s.close()
	s.commitWaiters.Wait()
}

// Run runs the local transaction of the attempt; see txn.Store. Each run has
// the kind's whole timeout, because PostgreSQL needs a second to detect a
// deadlock.
func (s *Runner) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	w, err := task.New(s.programs[a.Kind.Name], task.InputOf(a), a.Kind.ResultBytes())
	if err != nil {
		return s.answer(ctx, a, failure{err: err}.ending())
	}
	_, w.MayChangeRole = s.roles.Load(a.Kind.Name)

	replaces := false // the id's row is abandoned, and the attempt's row replaces it
	r, e := s.runFirst(ctx, a, w)
	for n := 1; ; n++ {
		switch e.kind {
		case endCommitted:
			if err := s.listFurther(ctx, r); err != nil {
				return s.resolveUnknown(ctx, r, err)
			}
			return txn.Outcome{
				Kind:        txn.OutcomeCommitted,
				Transaction: r.row,
				Lease:       r.lease,
				Head:        r.head,
				Leased:      r.tracked,
			}
		case endUnknown:
			return s.resolveUnknown(ctx, r, e.err)
		case endTaken:
			o, abandoned := s.findExisting(ctx, a)
			switch {
			case !abandoned:
				return o
			case replaces: // the abandoned row fences this half message
				return failed(unavailable(e.err, detailGivenUp))
			}
			replaces = true
		case endRetry:
			w.MayChangeRole = w.MayChangeRole || errors.Is(e.err, errRole)
		default:
			return s.answer(ctx, a, e)
		}

		if n == s.timing.LocalRuns || a.IsLast(time.Now()) {
			return failed(unavailable(e.err, detailNotSerial))
		}
		if e.kind == endRetry {
			backoff := pause.Backoff{First: s.timing.RerunPause, Max: pause.Forever}
			pause.For(ctx, rand.N(backoff.After(n)))
		}

		r, e = s.runOnce(ctx, a, w, replaces)
	}
}

// listFurther reads the further messages that a committed run has not read itself.
func (s *Runner) listFurther(ctx context.Context, r *run) error {
	if !r.listsAfterCommit() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, s.timing.OutcomeTimeout)
	defer cancel()

	list, err := postgres.Value[[]byte](ctx, s.db, rows.Further, r.row.ID)
	if err != nil {
		return err
	}
	r.row.Further, err = rows.ScanFurther(list)

	return err
}

// runFirst makes the first run of a local transaction: in a batch if possible,
// and alone otherwise, or if the batch failed.
func (s *Runner) runFirst(ctx context.Context, a *txn.Attempt, work task.Task) (*run, ending) {
	if !work.MayChangeRole && s.batcher.accepts(a, work) {
		if r, end := s.batcher.run(ctx, a, work); end.kind != endRunAlone {
			return r, end
		}
	}

	return s.runOnce(ctx, a, work, false)
}

// answer returns the outcome of a run that has written no row.
func (s *Runner) answer(ctx context.Context, a *txn.Attempt, e ending) txn.Outcome {
	switch e.kind {
	case endRejected:
		return s.refuse(ctx, a, e.rejection)
	case endWaiting:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: e.err}
	case endFailed:
		if e.checkOtherAttempt {
			if o, _ := s.findExisting(ctx, a); o.Kind == txn.OutcomeTaken {
				return o
			}
		}
		if e.timedOutInBody && s.rows.IsHeld(ctx, a.Request.ID) {
			return failed(txn.IDBusy(e.err, detailRunning))
		}
	}

	return failed(e.err)
}

func failed(err error) txn.Outcome { return txn.Outcome{Kind: txn.OutcomeFailed, Err: err} }

// refuse stores a rejection, so that the same id gets the same answer.
func (s *Runner) refuse(ctx context.Context, a *txn.Attempt, rejection *txn.Rejection) txn.Outcome {
	t, err := s.rows.Refuse(ctx, a, rejection)
	switch {
	case err != nil:
		return failed(unavailable(err, detailNotStored))
	case t == nil:
		o, _ := s.findExisting(ctx, a)
		return o
	default:
		return txn.Outcome{Kind: txn.OutcomeRejected, Transaction: t}
	}
}

// findExisting reads the id's existing row, and returns it with OutcomeTaken. If the
// row is only a fence, the outcome is a failure and abandoned is true.
func (s *Runner) findExisting(ctx context.Context, a *txn.Attempt) (o txn.Outcome, abandoned bool) {
	t, err := s.rows.Find(ctx, a.Request.ID)
	switch {
	case err != nil:
		return failed(noAnswer(err)), false
	case t.Abandoned:
		return failed(errFenced), true
	default:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}, false
	}
}

// resolveUnknown finds the outcome of a run whose COMMIT may have succeeded. Like a
// check-back, it reads the row, and writes a fence if there is none.
func (s *Runner) resolveUnknown(ctx context.Context, r *run, cause error) txn.Outcome {
	ctx, cancel := context.WithTimeout(ctx, s.timing.OutcomeTimeout)
	defer cancel()

	resolution, t, err := s.rows.Decide(ctx, r.attempt.Message, r.attempt.Half)
	switch {
	case err != nil || resolution == txn.ResolutionUndecided:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: cause}
	case resolution == txn.ResolutionCommit, resolution == txn.ResolutionDelivered:
		// If the message is delivered, another replica was faster.
		return txn.Outcome{Kind: txn.OutcomeCommitted, Transaction: t, Lease: r.lease}
	case !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	case isPanic(cause):
		return failed(panicked(cause))
	case r.at == phaseEnded:
		return failed(&txn.Error{Code: txn.CodeInternal, Detail: detailEnded, Cause: cause})
	default:
		return failed(unavailable(cause, detailLost))
	}
}

// runOnce runs the local transaction alone. The run is nil if there was no
// connection.
func (s *Runner) runOnce(ctx context.Context, a *txn.Attempt, w task.Task, replaces bool) (*run, ending) {
	waiting, cancel := context.WithTimeout(ctx, a.Kind.Timeout)
	defer cancel()

	conn, err := s.acquire(waiting, a.Kind.Name)
	if err != nil {
		return nil, noConnection(err)
	}

	r := newRun(s, conn, a.Kind.Name, a, w, replaces)
	s.runBatch(ctx, batch{r}, waiting.Done())
	return r, r.ending
}

// runBatch runs a batch, releases its connection, and sets the ending of each run.
// late is closed when the time for getting that connection is over. The batch's own
// limit ends after that, so only a late batch needs a timer.
func (s *Runner) runBatch(ctx context.Context, b batch, late <-chan struct{}) {
	r := b[0]
	limit := time.Now().Add(r.attempt.Kind.Timeout + s.timing.HangGrace)
	done := make(chan error, 1)
	go b.doSafely(r.abortable(ctx), done)

	var err error
	select {
	case err = <-done:
	case <-late:
		var commitWaits bool
		if commitWaits, err = s.awaitLate(ctx, r, done, limit); commitWaits {
			b.endAll(ending{kind: endWaiting, err: postgres.ErrUnconfirmed})
			s.commitWaiters.Go(func() { s.awaitCommit(ctx, r, done) })
			return
		}
	}

	b.end(err)
	s.release(ctx, r, err)
}

// awaitLate returns the error of a batch that takes long, and aborts the batch at its
// limit. If its COMMIT may be running then, the batch goes on, and commitWaits is true.
func (s *Runner) awaitLate(
	ctx context.Context, r *run, done <-chan error, limit time.Time,
) (commitWaits bool, err error) {
	select {
	case err := <-done:
		return false, err
	case <-time.After(time.Until(limit)):
	}

	commitWaits = s.commitMayBeRunning(ctx, r.session)
	select {
	case err := <-done:
		return false, err
	default:
	}
	if commitWaits {
		return true, nil
	}

	r.abort()
	if err := <-done; err != nil {
		return false, fmt.Errorf("%w: %w", errOverdue, err)
	}
	return false, nil
}

// commitMayBeRunning is for a local transaction that has reached its time limit. It
// reports whether COMMIT may still be running, because no standby confirms it
// or the database does not answer at all.
func (s *Runner) commitMayBeRunning(ctx context.Context, session *sessions.Session) bool {
	if !session.CommitRuns() {
		return false
	}

	waits, err := s.db.AwaitDurable(ctx)
	if err == nil && !waits { // the database answers and needs no standby, so COMMIT is not waiting for one
		session.CommitEnded()
	}

	return err != nil
}

// commitPollInterval is the interval at which the service checks whether a COMMIT is
// still worth waiting for.
const commitPollInterval = time.Second

// awaitCommit keeps waiting for COMMIT after the request was answered "unknown". It
// holds on to the connection and the slot, so that the number of waiting
// transactions stays bounded. If a later write is confirmed and COMMIT still
// gets no answer, awaitCommit gives the connection up as dead.
func (s *Runner) awaitCommit(ctx context.Context, r *run, done <-chan error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.closing, cancel)()

	tick := time.NewTicker(commitPollInterval)
	defer tick.Stop()

	confirmed := false
	for {
		select {
		case err := <-done:
			s.release(context.WithoutCancel(ctx), r, err)
			return
		case <-s.closing.Done():
			r.abort()
			s.release(context.WithoutCancel(ctx), r, <-done)
			return
		case <-tick.C:
		}

		if confirmed {
			r.abort()
		}
		_, err := s.db.AwaitDurable(ctx)
		confirmed = err == nil
	}
}

var errAllInUse = errors.New("all connections for local transactions are in use")

// noConnection returns the ending of a run that got no connection.
func noConnection(err error) ending {
	if errors.Is(err, errAllInUse) {
		return ending{kind: endFailed, err: unavailable(err, detailAllInUse), checkOtherAttempt: true}
	}
	return ending{kind: endFailed, err: noAnswer(err)}
}

// acquire waits until ctx ends for room in s.slots and for a connection. The
// caller must give both back; see release.
func (s *Runner) acquire(ctx context.Context, holder string) (*pgxpool.Conn, error) {
	if !s.slots.take(ctx, holder) {
		return nil, errAllInUse
	}

	conn, err := s.db.Pool().Acquire(ctx)
	if err != nil {
		s.slots.free(holder)
		return nil, fmt.Errorf("acquiring a connection: %w", err)
	}

	if err := s.residue.AwaitFirstScan(ctx, sessions.Of(conn.Conn())); err != nil {
		conn.Release()
		s.slots.free(holder)
		return nil, err
	}

	return conn, nil
}

// release returns the connection to the pool and frees its slot in s.slots. If
// err is not nil, it rolls back first.
func (s *Runner) release(ctx context.Context, r *run, err error) {
	defer s.slots.free(r.slot)

	r.endAbort()
	if conn := r.conn.Conn(); conn.IsClosed() {
		// Close the socket, too. Otherwise pgx would keep waiting for the
		// server, and might still try to cancel the statement.
		_ = conn.PgConn().Conn().Close()
	} else {
		r.session.CommitEnded()
	}

	if err != nil {
		r.reset.Rollback(ctx, r.conn)
	} else {
		r.reset.Release(ctx, r.conn)
	}
}

package sessions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// maxFruitlessPasses ends a Replacement whose remaining sessions are out of reach,
// because they belong to another pool or to direct clients with the same role.
const maxFruitlessPasses = 3

// A Replacement makes a pooler replace the server sessions that it has now, as
// Reset does for direct sessions. The pooler sets each new session up again, which
// no statement could do for it.
//
// A session ends only while the pooler has lent it to the Replacement, so the
// pooler's other clients notice nothing. Sessions that are in use need a later pass.
type Replacement struct {
	pool      *Pool
	before    time.Time // by the server's clock: older sessions have to end
	ended     []int32   // their process ids
	fruitless int       // the number of passes that have ended no session
}

// IsPooled reports whether the pool has found a connection pooler.
func (p *Pool) IsPooled() bool { return p.filter.knownWay() == wayPooled }

// NewReplacement returns the Replacement of all current sessions.
func (p *Pool) NewReplacement(ctx context.Context) (*Replacement, error) {
	r := &Replacement{pool: p}
	if err := p.QueryRow(ctx, `SELECT clock_timestamp()`).Scan(&r.before); err != nil {
		return nil, fmt.Errorf("reading the database's clock: %w", err)
	}

	p.Reset() // a pooler in session mode lends a session until its client leaves
	return r, nil
}

// oldSession is a session of the service's role that began before the Replacement.
type oldSession struct {
	PID    int32
	IsLent bool // the query runs in it
	IsBusy bool // its transaction began before the Replacement, or has lasted for seconds
}

// selectOldSessions calls the function behind pg_stat_activity, which may be hidden.
const selectOldSessions = `SELECT other.pid, other.pid = own.pid,
		(other.xact_start < greatest($1, now() - interval '5 seconds')) IS TRUE
	FROM pg_stat_get_activity(pg_backend_pid()) AS own JOIN pg_stat_get_activity(NULL) AS other USING (datid, usesysid)
	WHERE other.backend_start < $1`

// Pass ends the old sessions that the pooler lends now, and reports whether no
// further pass is needed.
//
// A pooler lends the same session again and again. So Pass keeps each new session
// until it has reached all old ones, or until the pooler has none left.
func (r *Replacement) Pass(ctx context.Context) (isDone bool, err error) {
	var kept []*pgx.Conn
	hasEndedAny := false
	defer func() { r.endPass(ctx, kept, hasEndedAny) }()

	began := time.Now()
	conn, err := r.borrow(ctx)
	patience := lendingPatience + 2*time.Since(began)

	var left []oldSession
	for ; err == nil; conn, err = r.borrowWithin(ctx, patience) {
		left, err = r.oldSessions(ctx, conn)
		if err != nil {
			HangUp(ctx, conn)
			return false, err
		}

		if i := slices.IndexFunc(left, func(s oldSession) bool { return s.IsLent }); i >= 0 {
			// A pooler cannot reuse a session whose client has left within a transaction.
			// pg_terminate_backend would make Pgpool-II fail over.
			HangUp(ctx, conn)
			hasEndedAny = true
			r.ended = append(r.ended, left[i].PID)
			left = slices.Delete(left, i, i+1)
		} else {
			kept = append(kept, conn)
		}

		isAnyFree := slices.ContainsFunc(left, func(s oldSession) bool { return !s.IsBusy })
		if !isAnyFree || len(kept) >= int(r.pool.size) {
			break
		}
	}

	hasNoneLeft := errors.Is(err, context.DeadlineExceeded) && (hasEndedAny || len(kept) > 0) && ctx.Err() == nil
	if err != nil && !hasNoneLeft {
		return false, fmt.Errorf("borrowing a session of the connection pooler: %w", err)
	}

	if !hasEndedAny && !slices.ContainsFunc(left, func(s oldSession) bool { return s.IsBusy }) {
		r.fruitless++
	}
	return len(left) == 0 || r.fruitless >= maxFruitlessPasses, nil
}

// borrow returns a connection whose open transaction keeps a session. The role
// that the pooler has set may not see the sessions of the login role.
func (r *Replacement) borrow(ctx context.Context) (*pgx.Conn, error) {
	conn, err := Dial(ctx, r.pool)
	if err != nil {
		return nil, err
	}

	if _, err := conn.Exec(ctx, `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL ROLE NONE`); err != nil {
		HangUp(ctx, conn)
		return nil, err
	}

	return conn, nil
}

func (r *Replacement) borrowWithin(ctx context.Context, patience time.Duration) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	return r.borrow(ctx)
}

// oldSessions leaves out the sessions that have ended, which PostgreSQL may still list.
func (r *Replacement) oldSessions(ctx context.Context, conn *pgx.Conn) ([]oldSession, error) {
	rows, _ := conn.Query(ctx, selectOldSessions, r.before)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[oldSession])
	if err != nil {
		return nil, fmt.Errorf("listing the sessions of the connection pooler: %w", err)
	}

	return slices.DeleteFunc(all, func(s oldSession) bool { return slices.Contains(r.ended, s.PID) }), nil
}

// endPass returns the kept sessions to the pooler.
func (r *Replacement) endPass(ctx context.Context, kept []*pgx.Conn, hasEndedAny bool) {
	for _, conn := range kept {
		_, _ = conn.Exec(ctx, `ROLLBACK`) // otherwise the pooler only replaces one more session
		HangUp(ctx, conn)
	}

	// A connection may have taken its role or search path from an old session.
	if hasEndedAny {
		r.pool.Reset()
	}
}

package sessions

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/txn"
)

// ErrReadOnly says that the database takes no writes. Its text is safe to show
// to anybody.
var ErrReadOnly = errors.New("the database is read-only")

var errStandby = errors.New("the database server is a standby, which takes no writes")

// IsReadOnly reports whether a statement failed because its transaction must
// not write.
func IsReadOnly(e *pgconn.PgError) bool { return e.Code == "25006" }

// PlansStale reports whether a schema change has made plans of the session
// invalid. PostgreSQL renews most plans itself. But until the session ends,
// PL/pgSQL keeps the column types of a row, and comparisons with an enum that
// was replaced.
func PlansStale(e *pgconn.PgError) bool {
	switch e.Code {
	case "0A000":
		return e.Routine == "RevalidateCachedQuery"
	case "42804":
		return e.Routine == "plpgsql_param_eval_recfield"
	case "XX000":
		return strings.HasPrefix(e.Message, "cache lookup failed for ") // PostgreSQL does not translate this message
	}
	return false
}

// filter keeps only sessions that can write in the pool. It refuses new sessions
// of a standby or a read-only database, and closes sessions that turn out to be
// read-only, because they do not recover. When a new session reaches a
// different server, as after a failover, it closes all older sessions.
type filter struct {
	mu      sync.Mutex
	pool    *pgxpool.Pool // nil until it is made
	server  string        // server of the newest session
	resetAt time.Time

	probing chan struct{} // one caller at a time looks for a pooler
	way     way

	otherRelays sync.Map // a set; see refuseStaleReads

	url      string
	logins   logins
	limit    limit
	standing standing
}

// install adds the filter to the configuration of a pool.
func (f *filter) install(config *pgxpool.Config) {
	config.BeforeConnect = f.beforeConnect
	config.AfterConnect = f.afterConnect
	config.PrepareConn = f.usable

	conn := &config.ConnConfig.Config
	validateAttrs := conn.ValidateConnect // the condition of target_session_attrs in the URL
	conn.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if validateAttrs != nil {
			if err := validateAttrs(ctx, conn); err != nil {
				return err
			}
		}
		return f.validate(ctx, conn)
	}

	onError := conn.OnPgError
	conn.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if IsReadOnly(err) || PlansStale(err) {
			sessionOf(conn).stale = true
			f.closeAllThrottled()
		}
		if strings.HasPrefix(err.Code, "42P") || err.Code == "3F000" { // a table, key or schema may be missing
			f.standing.expire()
		}
		return onError(conn, err)
	}
}

// watch gives the filter the pool whose sessions it may close.
func (f *filter) watch(pool *pgxpool.Pool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pool = pool
}

// beforeConnect fails without connecting if the server refuses logins. Otherwise it
// adapts the connection to a pooler, if there is one, and applies protectCommits.
func (f *filter) beforeConnect(ctx context.Context, config *pgx.ConnConfig) error {
	if err := f.logins.admit(ctx); err != nil {
		return err
	}
	if !f.limit.mayConnect() {
		return ErrFull
	}

	renewCredentials(f.url, config)
	way, err := f.detectPooler(ctx, config)
	if err != nil {
		f.logins.record(err)
		return err
	}

	if way == wayPooled {
		adaptToPooler(config)
	}
	protectCommits(config)

	return nil
}

// afterConnect is the last step of a login.
func (f *filter) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	err := prepareSession(ctx, conn)
	f.logins.record(err)

	return err
}

// usable reports whether a session is neither stale, read-only nor wanted by
// others. That needs no query: since version 14, PostgreSQL reports both
// settings when they change. The error says why the service has to stay
// passive.
func (f *filter) usable(ctx context.Context, conn *pgx.Conn) (bool, error) {
	if f.limit.closeNext.CompareAndSwap(true, false) {
		return false, nil
	}

	c := conn.PgConn()
	if sessionOf(c).stale || c.ParameterStatus("in_hot_standby") == "on" ||
		c.ParameterStatus("default_transaction_read_only") == "on" {
		return false, nil
	}

	err := f.standing.check(ctx, conn)
	if conn.IsClosed() { // the pool tries another connection
		return false, ctx.Err()
	}

	return true, err
}

// queryNewSession is the first query of a new session. The start time identifies the
// server, whatever proxies are in between. The second statement returns the
// lowest limit on connections; those of the role and the database do not apply
// to superusers. That statement may fail for lack of rights.
const queryNewSession = `SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::bool,
	pg_postmaster_start_time(), pg_backend_pid(), inet_client_addr(), inet_client_port();
	SELECT (SELECT CASE WHEN rolsuper THEN current_setting('max_connections')::int
		ELSE least(nullif(rolconnlimit, -1), nullif(datconnlimit, -1),
			current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
				- coalesce(current_setting('reserved_connections', true)::int, 0)) END
		FROM pg_catalog.pg_roles, pg_catalog.pg_database WHERE rolname = session_user AND datname = current_database())`

func (f *filter) validate(ctx context.Context, conn *pgconn.PgConn) error {
	results, err := conn.Exec(ctx, queryNewSession).ReadAll()
	knowsLimit := err == nil && len(results) == 2
	if err != nil && (len(results) == 0 || !IsDenied(err)) {
		return fmt.Errorf("checking a new database session: %w", err)
	}
	if len(results) == 0 || len(results[0].Rows) != 1 {
		return errors.New("checking a new database session: no answer")
	}

	row := results[0].Rows[0]
	switch {
	case string(row[0]) == "t":
		return txn.DatabaseUnavailable(nil, "%s", errStandby)
	case string(row[1]) == "t":
		return txn.DatabaseUnavailable(nil, "%s", ErrReadOnly)
	}

	if isRelayed(conn, string(row[5])) {
		if err := f.refuseStaleReads(ctx, conn, string(row[4])); err != nil {
			return err
		}
	}

	direct := string(row[3]) == strconv.FormatUint(uint64(conn.PID()), 10)
	f.mu.Lock()
	if !direct && f.way != wayPooled { // a pooler has appeared since the last check
		f.way = wayUnknown
		f.mu.Unlock()
		return txn.DatabaseUnavailable(nil, "the database is behind a connection pooler now")
	}
	sessionOf(conn).pooled = f.way == wayPooled
	changed := f.server != "" && f.server != string(row[2])
	f.server = string(row[2])
	f.mu.Unlock()

	var connLimit int64 // behind a pooler, the server's limits do not apply to the pool
	if direct && knowsLimit {
		connLimit, _ = strconv.ParseInt(string(results[1].Rows[0][0]), 10, 32)
	}
	f.limit.connected(int32(connLimit))

	if changed {
		f.standing.expire()
		f.closeAll()
	}

	return nil
}

// closeAllThrottled calls closeAll at most once per minResetInterval, because many
// sessions may fail one after the other.
func (f *filter) closeAllThrottled() {
	f.mu.Lock()
	recent := time.Since(f.resetAt) < minResetInterval
	f.mu.Unlock()
	if !recent {
		f.closeAll()
	}
}

// closeAll closes idle sessions now, and the others when they are released.
func (f *filter) closeAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.resetAt = time.Now()
	if f.pool != nil {
		f.pool.Reset()
	}
}

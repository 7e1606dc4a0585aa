package sessions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
)

// Session is what the service knows about one session of the server.
type Session struct {
	stale bool // the session has refused a write or has invalid plans, so it must not be used again
	// committing is true while the COMMIT of a local transaction may be running,
	// which the service must not cancel.
	committing  atomic.Bool
	unconfirmed bool // a COMMIT ended before the standbys had confirmed it
	pooled      bool
	level       pgx.TxIsoLevel // see Level
	own         string
	local       []string
	role        string // see PooledRole
}

const sessionKey = "txsvc"

// Of returns the Session of a connection.
func Of(conn *pgx.Conn) *Session { return sessionOf(conn.PgConn()) }

func sessionOf(conn *pgconn.PgConn) *Session {
	s, ok := conn.CustomData()[sessionKey].(*Session)
	if !ok {
		s = &Session{}
		conn.CustomData()[sessionKey] = s
	}
	return s
}

// Pooled reports whether a connection pooler may give each transaction another
// session of the server, so that nothing can be stored in a session.
func (s *Session) Pooled() bool { return s.pooled }

// Snapshot reports whether users' transactions have a single snapshot by
// default, taken at the first statement.
func (s *Session) Snapshot() bool {
	return s.level == pgx.RepeatableRead || s.level == pgx.Serializable
}

// Level returns the default isolation level of the database, the role or the
// URL. A user's transaction has to name it, because the session may have
// another; see [Conn].
func (s *Session) Level() pgx.TxIsoLevel { return s.level }

// OwnSettings returns SQL that restores the service's settings of a direct
// session after RESET ALL: calls of set_config, each with a comma in front, to
// append to a SELECT list.
func (s *Session) OwnSettings() string { return s.own }

// LocalSettings returns the statements that apply, for one transaction, the
// settings that a pooled session cannot keep. They take no snapshot.
func (s *Session) LocalSettings() []string { return s.local }

// PooledRole returns the role that the pooler gives its sessions, or "none".
func (s *Session) PooledRole() string { return s.role }

// CommitStarts says that the COMMIT of a local transaction is about to be sent.
// From then on, pgx does not cancel it.
func (s *Session) CommitStarts() { s.committing.Store(true) }

// CommitEnded says that the COMMIT is over, so pgx may cancel statements again.
func (s *Session) CommitEnded() { s.committing.Store(false) }

// CommitRuns reports whether a COMMIT may be running.
func (s *Session) CommitRuns() bool { return s.committing.Load() }

// TakeUnconfirmed reports whether a COMMIT of the session was not confirmed by
// the standbys, and clears that mark.
func (s *Session) TakeUnconfirmed() bool {
	was := s.unconfirmed
	s.unconfirmed = false
	return was
}

// recordUnconfirmed notices that PostgreSQL no longer waits for standbys.
// PostgreSQL then sends a warning, and still answers that the COMMIT succeeded.
// The name of the C function in the warning is never translated.
func recordUnconfirmed(conn *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == "SyncRepWaitForLSN" {
		sessionOf(conn).unconfirmed = true
	}
}

// errNoCancel is never shown, because only pgx gets it, as the result of a dial.
var errNoCancel = errors.New("the service never cancels a COMMIT")

// protectCommits keeps pgx from cancelling a COMMIT. When pgx gives up a
// connection, it opens another one to cancel the running statement, so that the
// server stops working on it. But if a COMMIT waits for standbys and is
// cancelled, others see its changes although they are not confirmed.
func protectCommits(config *pgx.ConnConfig) {
	session := &Session{}
	dial := config.DialFunc
	connected := config.AfterConnect

	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if session.CommitRuns() {
			return nil, errNoCancel
		}
		return dial(ctx, network, addr)
	}

	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		session.pooled = sessionOf(conn).pooled
		conn.CustomData()[sessionKey] = session
		if connected == nil {
			return nil
		}
		return connected(ctx, conn)
	}
}

// beginSession is the first statement of every session. It returns the settings
// that it has changed.
//
// COMMIT has to wait for the disk, whatever the default of the database or user
// is, because no message may be visible whose transaction a crash can undo.
// Warnings are turned on, because PostgreSQL sends one when COMMIT did not wait
// for the standbys.
//
// The search path is the user's default without the schema txsvc, and without
// "$user" if the user is called txsvc. So SQL of a kind that names a table
// "transactions" gets the application's table, not the service's.
const beginSession = `WITH path AS (
	SELECT current_setting('search_path') AS had, coalesce(string_agg(m[1], ', ' ORDER BY n), '') AS has
	FROM regexp_matches(current_setting('search_path'), '("(?:[^"]|"")*"|[^,"\s]+)', 'g')
		WITH ORDINALITY AS element (m, n)
	WHERE m[1] <> '"txsvc"' AND lower(m[1]) <> 'txsvc'
		AND NOT (current_user = 'txsvc' AND m[1] IN ('"$user"', '$user')))
SELECT CASE WHEN has <> had THEN set_config('search_path', has, false) END,
	CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', false) END,
	CASE WHEN current_setting('client_min_messages') = 'error'
		THEN set_config('client_min_messages', 'warning', false) END,
	current_setting('default_transaction_isolation'),
	set_config('default_transaction_isolation', 'read committed', false), current_setting('role')
FROM path`

// textNotDurable is the error text if synchronous_commit is off behind a
// pooler, where the service cannot turn it on for a session.
const textNotDurable = "synchronous_commit is off for the service's user, " +
	"and cannot be set through a connection pooler: ALTER ROLE … SET synchronous_commit = on"

func prepareSession(ctx context.Context, conn *pgx.Conn) error {
	session := Of(conn)
	var path, durable, messages, level *string
	if !session.pooled {
		err := conn.QueryRow(ctx, beginSession).Scan(&path, &durable, &messages, &session.level, &level, nil)
		session.own = setConfigCalls(map[string]*string{
			"search_path":                   path,
			"synchronous_commit":            durable,
			"client_min_messages":           messages,
			"default_transaction_isolation": level,
		})
		return err
	}

	tx, err := conn.Begin(ctx)
	if err != nil {
		return err
	}
	err = tx.QueryRow(ctx, beginSession).Scan(&path, &durable, &messages, &session.level, &level, &session.role)
	if err := errors.Join(err, tx.Rollback(ctx)); err != nil { // ROLLBACK undoes the settings of this statement
		return err
	}
	if durable != nil {
		return txn.DatabaseUnavailable(nil, "%s", textNotDurable)
	}

	if path != nil {
		session.local = append(session.local, setLocalPath(*path))
	}
	if messages != nil {
		session.local = append(session.local, `SET LOCAL client_min_messages = warning`)
	}

	return nil
}

var pathElement = regexp.MustCompile(`"(?:[^"]|"")*"|[^,"\s]+`)

// setLocalPath returns the statement that sets the search path for one transaction.
// It quotes each schema, because a path may have names such as $user without quotes.
func setLocalPath(path string) string {
	var schemas []string
	for _, schema := range pathElement.FindAllString(path, -1) {
		if !strings.HasPrefix(schema, `"`) {
			schema = pgx.Identifier{strings.ToLower(schema)}.Sanitize()
		}
		if schema != `""` {
			schemas = append(schemas, schema)
		}
	}

	return `SET LOCAL search_path = ` + cmp.Or(strings.Join(schemas, ", "), `''`)
}

// setConfigCalls returns the columns of a query that sets all values that are
// not nil.
func setConfigCalls(values map[string]*string) string {
	var sql strings.Builder
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if value := values[name]; value != nil {
			fmt.Fprintf(&sql, `, set_config('%s', '%s', false)`, name, strings.ReplaceAll(*value, `'`, `''`))
		}
	}
	return sql.String()
}

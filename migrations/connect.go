package migrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// open returns a handle for migrations. It ignores pool parameters in the URL,
// and turns off the user's statement timeout, because large tables take long to
// change. Connections are reset before they are reused. notify gets the warnings
// of migrations. The sessions switch to the role, unless it is empty.
func open(url, role string, notify func(string)) (*sql.DB, error) {
	config, err := pgurl.Parse(url)
	if err != nil {
		return nil, err
	}

	params := config.ConnConfig.RuntimeParams
	params["statement_timeout"] = "0"
	params["lock_timeout"] = strconv.FormatInt(lockTimeout.Milliseconds(), 10)
	params["default_transaction_isolation"] = "read committed"
	params["application_name"] = "txsvc migrate"
	config.ConnConfig.OnNotice = warningHandler(notify)

	beginSession := func(ctx context.Context, conn *pgx.Conn) error {
		if err := refusePooler(ctx, conn); err != nil || role == "" {
			return err
		}

		_, err := conn.Exec(ctx, `SELECT set_config('role', $1, false)`, role)
		return err
	}
	resetSession := func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `RESET lock_timeout`)
		return err
	}

	db := stdlib.OpenDB(*config.ConnConfig,
		stdlib.OptionAfterConnect(beginSession),
		stdlib.OptionResetSession(resetSession))
	return db, nil
}

// warningHandler passes the server's warnings to notify.
func warningHandler(notify func(string)) pgconn.NoticeHandler {
	return func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" && !strings.HasPrefix(n.Message, missingRoleWarning) {
			notify(n.Message)
		}
	}
}

// errPooler refuses connection poolers, because migrations need a lock and
// settings that belong to one session.
var errPooler = errors.New("the database is behind a connection pooler: " +
	"migrate through a direct connection to PostgreSQL")

// refusePooler detects a pooler by comparing the session's process id with the
// one from the connection's handshake.
func refusePooler(ctx context.Context, conn *pgx.Conn) error {
	var pid uint32
	if err := conn.QueryRow(ctx, `SELECT pg_backend_pid()`, pgx.QueryExecModeSimpleProtocol).Scan(&pid); err != nil {
		return err
	}
	if pid != conn.PgConn().PID() {
		return errPooler
	}

	return nil
}

// withMigrationLock calls do under an advisory lock, after creating the schema for
// the version tables. The lock ends with its connection, so a crash cannot
// leave it behind.
func withMigrationLock(ctx context.Context, url string, notify func(string), do func(*sql.DB) error) error {
	db, err := open(url, "", notify)
	if err != nil {
		return err
	}
	defer db.Close()

	conn, err := db.Conn(ctx)
	if hasCode(err, protocolViolation) { // PgBouncer refuses unknown startup parameters
		err = errPooler
	}
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer conn.Close()

	if err := acquireLock(ctx, conn, notify); err != nil {
		return fmt.Errorf("waiting for other migrations: %w", err)
	}
	if err := createSchema(ctx, db); err != nil {
		return err
	}

	return do(db)
}

// acquireLock takes the advisory lock that lets only one process migrate. It
// polls, because a waiting statement would hold a snapshot, and so block the
// holder's CREATE INDEX CONCURRENTLY.
func acquireLock(ctx context.Context, conn *sql.Conn, notify func(string)) error {
	for attempt := 0; ; attempt++ {
		var acquired bool
		err := conn.QueryRowContext(ctx, `SELECT pg_try_advisory_lock(7819001)`).Scan(&acquired)
		if err != nil || acquired {
			return err
		}

		if attempt == 0 {
			notify("waiting for other migrations of this database to end")
		}
		if !pause.For(ctx, lockPollInterval) {
			return ctx.Err()
		}
	}
}

// createSchema creates the schema txsvc, unless it exists.
func createSchema(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, `CREATE SCHEMA IF NOT EXISTS txsvc`)
	if err == nil {
		return nil
	}

	if hasCode(err, readOnlyTransaction) {
		return errors.New("the database takes no writes: it is a standby, " +
			"or default_transaction_read_only is on for the database or the user")
	}

	if hasCode(err, insufficientPrivilege) {
		// A member of the owner needs no rights of its own.
		if o, _ := findOwner(ctx, db); o.canSwitch {
			return nil
		}

		// A dump leaves out the rights on the database.
		err = fmt.Errorf("%w; let an administrator run txsvc migrate grants --apply, also after a restore", err)
	}

	return fmt.Errorf("preparing the database for migrations: %w", err)
}

// lockPollInterval is the pause between two tries to get the advisory lock that lets
// only one process migrate.
const lockPollInterval = 100 * time.Millisecond

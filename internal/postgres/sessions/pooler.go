package sessions

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
)

// way says whether there is a connection pooler between the service and the server.
type way int

const (
	wayUnknown way = iota
	wayDirect
	wayPooled // a pooler may give each transaction another session of the server
)

// adaptToPooler removes everything from a connection that outlasts a
// transaction. PgBouncer refuses unknown settings at the start of a session,
// and loses prepared statements, or hands them to the next client.
func adaptToPooler(config *pgx.ConnConfig) {
	delete(config.RuntimeParams, "statement_timeout")
	delete(config.RuntimeParams, "idle_in_transaction_session_timeout")
	delete(config.RuntimeParams, "jit")
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	config.StatementCacheCapacity = 0
}

const textStatementMode = "the connection pooler gives each statement another session: " +
	"the service needs pool_mode = transaction (or session)"

// detectPooler finds out once whether there is a pooler in front of the server.
func (f *filter) detectPooler(ctx context.Context, config *pgx.ConnConfig) (way, error) {
	select {
	case f.probing <- struct{}{}:
		defer func() { <-f.probing }()
	case <-ctx.Done():
		return wayUnknown, ctx.Err()
	}

	if known := f.knownWay(); known != wayUnknown {
		return known, nil
	}

	probe := config.Copy()
	adaptToPooler(probe)
	probe.ValidateConnect = nil
	conn, err := pgconn.ConnectConfig(ctx, &probe.Config)
	if err != nil {
		return wayUnknown, err
	}
	defer HangUp(ctx, conn)

	pooled, err := runsInOtherSession(ctx, conn)
	found := wayDirect
	switch {
	case err != nil:
		return wayUnknown, fmt.Errorf("looking for a connection pooler: %w", err)
	case pooled:
		found = wayPooled
		if _, err := conn.Exec(ctx, `BEGIN`).ReadAll(); err != nil { // only a pooler in statement mode refuses this
			return wayUnknown, txn.DatabaseUnavailable(err, "%s", textStatementMode)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.way = found
	return found, nil
}

func (f *filter) knownWay() way {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.way
}

// runsInOtherSession reports whether statements run in another session than the one
// that was assigned at the connection's start.
func runsInOtherSession(ctx context.Context, conn *pgconn.PgConn) (bool, error) {
	results, err := conn.Exec(ctx, `SELECT pg_backend_pid()`).ReadAll()
	if err != nil || len(results) != 1 || len(results[0].Rows) != 1 {
		return false, errors.Join(err, errors.New("no answer"))
	}

	return string(results[0].Rows[0][0]) != strconv.FormatUint(uint64(conn.PID()), 10), nil
}

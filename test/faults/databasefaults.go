package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

var databaseFaults = []fault{
	{
		name:  "postgres-immediate",
		about: "pg_ctl stop -m immediate, and the restart with recovery",
		draw:  postgresImmediate,
	},
	{
		name:  "postgres-crash",
		about: "SIGKILL of one session: PostgreSQL ends all others and recovers",
		draw:  postgresCrash,
	},
	{
		name:   "session-in-commit",
		about:  "sessions ended within COMMIT, before they say that it is done",
		proves: true,
		draw:   sessionInCommit,
	},
	{
		name:   "database-read-only",
		about:  "the database takes no writes, and all or some of the sessions are ended",
		proves: true,
		draw:   databaseReadOnly,
	},
}

func postgresImmediate(r *rand.Rand) event {
	down := between(r, 0, 4*time.Second)

	return event{
		detail: fmt.Sprintf("down for %s", down), reserves: []string{partDatabase}, length: down + 2*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			if err := w.primary.StopImmediate(context.WithoutCancel(ctx)); err != nil {
				return "", err
			}
			hold(ctx, down)
			return "", rig.Start(w.primary.Process)
		},
	}
}

func postgresCrash(*rand.Rand) event {
	return event{
		detail: "one session", reserves: []string{partDatabase}, length: 3 * time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			var pid int
			err := retry(ctx, 10*time.Second, func() error {
				return w.db.QueryRow(ctx, `SELECT pid FROM pg_stat_activity
					WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
					ORDER BY state = 'active' DESC, xact_start LIMIT 1`).Scan(&pid)
			})
			if err != nil {
				return "", fmt.Errorf("finding a session: %w", err)
			}

			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				return "", fmt.Errorf("killing a session: %w", err)
			}

			hold(ctx, time.Second)
			return "", retry(ctx, rig.RestartTimeout, func() error {
				_, err := w.db.Exec(ctx, "SELECT 1")
				return err
			})
		},
	}
}

// Statements that terminate sessions. After requireStandbySQL, each COMMIT writes
// its record and then waits for a standby that does not exist. endWaitingSQL
// terminates these sessions: they have committed, and their clients do not
// know. endRandomSQL terminates sessions at random moments, most of them before
// COMMIT.
const (
	requireStandbySQL = `ALTER SYSTEM SET synchronous_standby_names = 'nobody'`
	resetStandbySQL   = `ALTER SYSTEM RESET synchronous_standby_names`
	reloadSQL         = `SELECT pg_reload_conf()`
	endWaitingSQL     = `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
	endRandomSQL      = `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND state = 'active' AND pid <> pg_backend_pid() AND random() < 0.3`
)

func sessionInCommit(r *rand.Rand) event {
	waits := r.IntN(3) > 0
	held := between(r, 300*time.Millisecond, 1500*time.Millisecond)

	detail := fmt.Sprintf("sessions at any point, for %s", held)
	statement := endRandomSQL
	if waits {
		detail = fmt.Sprintf("sessions that have written their COMMIT, for %s", held)
		statement = endWaitingSQL
	}

	// The fault needs requests that reach the database, so it reserves all
	// links to the database.
	holds := append(eachLink(linkDatabase), partDatabase)
	return event{
		detail: detail, reserves: holds, length: 3 * time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			if waits {
				if err := w.exec(ctx, requireStandbySQL, reloadSQL); err != nil {
					return "", err
				}
			}

			ended, err := endSessions(ctx, w.db, statement, held)
			if waits {
				err = errors.Join(err, w.exec(context.WithoutCancel(ctx), resetStandbySQL, reloadSQL))
			}

			if ended == 0 {
				return "", err
			}
			return fmt.Sprintf("%s ended", plural(ended, "sessions")), err
		},
	}
}

// endSessions terminates database sessions with the statement (endWaitingSQL or
// endRandomSQL), and returns their number. One execution hits only the sessions
// that are busy at that moment, so it is repeated every 20 ms for the duration
// held, and until it has hit a session.
func endSessions(ctx context.Context, db *pgxpool.Pool, statement string, held time.Duration) (ended int, err error) {
	holding, release := context.WithCancel(ctx)
	defer release()
	go func() {
		hold(holding, held)
		release()
	}()

	giveUp := time.Now().Add(held + holdTimeout)
	for holding.Err() == nil || ended == 0 && time.Now().Before(giveUp) && ctx.Err() == nil {
		n := 0
		if err = db.QueryRow(ctx, statement).Scan(&n); err != nil && !errors.Is(err, context.Canceled) {
			return ended, fmt.Errorf("ending sessions: %w", err)
		}
		ended += n
		pause.For(ctx, 20*time.Millisecond)
	}
	return ended, nil
}

// databaseReadOnly makes new sessions read-only, and terminates all or half of
// the sessions of services and loads; the rest can go on writing. This imitates
// a failover after which clients first reach the standby.
func databaseReadOnly(r *rand.Rand) event {
	held := between(r, 500*time.Millisecond, 5*time.Second)
	share := oneOf(r, 1, 1, 0.5)

	return event{
		detail:   fmt.Sprintf("for %s, %.0f %% of the sessions ended", held, 100*share),
		reserves: []string{partDatabase},
		length:   held + 2*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			if err := w.alterDatabase(ctx, `SET default_transaction_read_only = on`); err != nil {
				return "", err
			}

			ended := 0
			err := w.db.QueryRow(ctx, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
				WHERE application_name IN ('txsvc', $2) AND datname IN (current_database(), $3) AND random() < $1`,
				share, loadName, proxiedDatabase).Scan(&ended)
			if err == nil {
				hold(ctx, held)
			}

			err = errors.Join(err, w.alterDatabase(context.WithoutCancel(ctx), `RESET default_transaction_read_only`))
			if ended == 0 {
				return "", err
			}
			return fmt.Sprintf("%s ended", plural(ended, "sessions")), err
		},
	}
}

// alterDatabase changes a setting of the databases of both services, even while
// they are read-only.
func (w *world) alterDatabase(ctx context.Context, change string) error {
	return retry(ctx, 10*time.Second, func() error {
		return pgx.BeginTxFunc(ctx, w.db, pgx.TxOptions{AccessMode: pgx.ReadWrite}, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "ALTER DATABASE txsvc "+change+"; ALTER DATABASE "+proxiedDatabase+" "+change)
			return err
		})
	})
}

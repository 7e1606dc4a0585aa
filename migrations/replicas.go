package migrations

import (
	"context"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// The list of sessions does not tell whether a replica runs. A pooler or a dead
// machine leaves its sessions there, and only some roles see whether a session
// works. So refuseReplicas locks tables that even an idle replica uses every two
// seconds, and that no application needs. A replica then shows up in pg_locks.
// A replica of this release does not, because it is passive on an old schema.

// replicaWatchTime is how long the tables stay locked if no replica comes.
const replicaWatchTime = 5 * time.Second

// selectTrap returns the statements that lock the tables, or nothing if no other
// session is connected. Applications read txsvc.producers through the view
// txsvc.current, so that lock stops only writers. Before there was txsvc.published,
// only replicas wrote txsvc.transactions.
const selectTrap = `WITH others AS (
		SELECT split_part(application_name, ' - ', 1) FROM pg_stat_activity
		WHERE datname = current_database() AND usesysid IS NOT NULL AND application_name <> 'txsvc migrate')
	SELECT coalesce(string_agg(format('LOCK TABLE txsvc.%I IN %s MODE;', name, mode), ''), '')
	FROM (VALUES ('producers', 'EXCLUSIVE'), ('retired_brokers', 'ACCESS EXCLUSIVE'),
		('topic_queues', 'ACCESS EXCLUSIVE'), ('transactions', 'EXCLUSIVE')) AS t (name, mode)
	WHERE name IN (SELECT relname FROM pg_class WHERE relnamespace = 'txsvc'::regnamespace) AND EXISTS (TABLE others)
		AND (name <> 'transactions' OR 'txsvc' IN (TABLE others)
			AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = 'txsvc'::regnamespace AND relname = 'published'))`

// selectTrapped describes the sessions of replicas that wait for a table of the session
// $1. Only some roles see the address. PgBouncer can append " - " and an address to a
// session's name.
const selectTrapped = `SELECT coalesce(string_agg(concat('session ', pid, ' of the role ', usename,
		' from ' || host(client_addr)), ', ' ORDER BY pid), '')
	FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE NOT granted AND split_part(application_name, ' - ', 1) = 'txsvc' AND (database, relation) IN (
		SELECT database, relation FROM pg_locks WHERE pid = $1 AND mode LIKE '%ExclusiveLock')`

// ReplicaError means that Up has changed nothing, because a replica of an earlier
// release is running.
type ReplicaError struct {
	Sessions string // describes the replica's sessions
}

// Error says how to go on.
func (e *ReplicaError) Error() string {
	return "a replica of an earlier release is running (" + e.Sessions + "), and could not use the new schema: " +
		"stop all replicas, run txsvc migrate up again, and then start the new release. " +
		"Applications can keep calling txsvc.publish meanwhile; see docs/operations.md#upgrading"
}

// refuseReplicas returns a *ReplicaError if a replica is running, and a guarded
// migration is missing.
func refuseReplicas(ctx context.Context, as logins, set Set, notify func(string)) error {
	has, err := existingObjects(ctx, as.owner)
	if err != nil || !has["txsvc.transactions"] {
		return err
	}
	if guarded, err := missingGuarded(ctx, as.owner, set); err != nil || len(guarded) == 0 {
		return err
	}

	var trap, sessions string
	if err := as.user.QueryRowContext(ctx, selectTrap).Scan(&trap); err != nil {
		return fmt.Errorf("looking for running replicas: %w", withCatalogHint(err))
	}
	if trap == "" {
		return nil
	}

	err = retryOnLockTimeout(ctx, as.user, notify, func() (err error) {
		sessions, err = trapReplicas(ctx, as, trap)
		return err
	})
	if err != nil {
		return fmt.Errorf("looking for running replicas: %w", err)
	}
	if sessions != "" {
		return &ReplicaError{sessions}
	}

	return nil
}

// trapReplicas runs the locking statements, and describes the first replicas that
// wait for them.
func trapReplicas(ctx context.Context, as logins, trap string) (sessions string, err error) {
	tx, err := as.owner.BeginTx(ctx, nil)
	if err != nil {
		return "", err
	}
	defer func() { _ = tx.Rollback() }()

	// With this timeout, the locks give way before a replica's request could fail in a deadlock.
	const settings = `SET LOCAL lock_timeout = '200ms'; SET LOCAL idle_in_transaction_session_timeout = 0;`
	if _, err := tx.ExecContext(ctx, settings+trap); err != nil {
		return "", err
	}

	var pid int
	if err := tx.QueryRowContext(ctx, `SELECT pg_backend_pid()`).Scan(&pid); err != nil {
		return "", err
	}

	for began := time.Now(); sessions == "" && time.Since(began) < replicaWatchTime; {
		if !pause.For(ctx, lockPollInterval) {
			return "", ctx.Err()
		}
		if err := as.user.QueryRowContext(ctx, selectTrapped, pid).Scan(&sessions); err != nil {
			return "", withCatalogHint(err)
		}
	}

	return sessions, nil
}

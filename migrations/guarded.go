package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/pressly/goose/v3"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// guardedMark is the line that makes a migration guarded. Such a migration changes
// what replicas and the functions of publishers use. So no replica may run, and
// each open transaction must know the gate that an earlier migration has put
// into those functions. Migration 145 explains the gate.
const guardedMark = "\n-- +txsvc guarded\n"

// gateWayOut says what to do if a guarded migration never gets its locks. The
// error may name no holder, because each attempt meets other transactions.
const gateWayOut = "pause the programs whose transactions stay open after they have published, " +
	"or have read the schema txsvc, and migrate again; see docs/operations.md#upgrading"

// applyMissing applies the missing migrations of a set.
func applyMissing(ctx context.Context, as logins, set Set, notify func(string)) error {
	provider, err := newProvider(as.of(set), set)
	if err != nil {
		return err
	}
	guarded, err := missingGuarded(ctx, as.of(set), set)
	if err != nil {
		return err
	}

	if set == Core {
		if err := prepareLanguageChange(ctx, as, provider, notify); err != nil {
			return err
		}
	}
	for _, version := range guarded {
		if err := applyBesidePublishers(ctx, as, provider, version-1, notify); err != nil {
			return err
		}

		err := applyBesidePublishers(ctx, as, provider, version, notify)
		if isLockFailure(err) {
			return fmt.Errorf("%w; %s", err, gateWayOut)
		}
		if err != nil {
			return err
		}
	}

	return retryOnLockTimeout(ctx, as.user, notify, func() error {
		_, err := provider.Up(ctx)
		return err
	})
}

// applyBesidePublishers applies the migrations up to a version. Each attempt first waits
// for the open transactions. Otherwise it would stop all publishers until it has
// given up on a long one.
func applyBesidePublishers(
	ctx context.Context, as logins, provider *goose.Provider, version int64, notify func(string),
) error {
	return retryOnLockTimeout(ctx, as.user, notify, func() error {
		if err := awaitOpenTransactions(ctx, as, notify); err != nil {
			return err
		}

		_, err := provider.UpTo(ctx, version)
		return err
	})
}

// missingGuarded returns the versions of the guarded migrations that are not applied.
func missingGuarded(ctx context.Context, db *sql.DB, set Set) (versions []int64, err error) {
	steps, err := stepsOf(set)
	if err != nil {
		return nil, err
	}
	applied, err := appliedVersions(ctx, db, set)
	if err != nil {
		return nil, err
	}

	for _, s := range steps {
		if s.isGuarded && !applied[s.version] {
			versions = append(versions, s.version)
		}
	}

	return versions, nil
}

// selectOpen returns the open transactions of the database's other sessions, and
// describes the oldest. If $1 is not null, it looks only for those. Each role sees
// these columns of pg_locks. An autovacuum has no user.
const selectOpen = `SELECT coalesce(string_agg(virtualxid, ' '), ''),
		array_to_string((array_agg(concat_ws(', ', 'session ' || pid, 'role ' || usename, nullif(application_name, ''), state,
			'open for ' || round(extract(epoch FROM clock_timestamp() - xact_start)) || ' s')
			ORDER BY xact_start, pid))[:3], '; ')
	FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE locktype = 'virtualxid' AND granted AND mode = 'ExclusiveLock'
		AND datname = current_database() AND pid <> pg_backend_pid() AND usesysid IS NOT NULL
		AND ($1::text IS NULL OR virtualxid = ANY (string_to_array($1, ' ')))`

// awaitOpenTransactions waits until the transactions that are open now have ended,
// because any of them can call txsvc.publish later. It takes no lock. It returns
// at once if nobody can publish, because no topic is declared.
func awaitOpenTransactions(ctx context.Context, as logins, notify func(string)) error {
	if found, err := hasTopics(ctx, as.owner); err != nil || !found {
		return err
	}

	var open, oldest sql.NullString
	wasTold := false
	for began := time.Now(); ; {
		if err := as.user.QueryRowContext(ctx, selectOpen, open).Scan(&open, &oldest); err != nil {
			return fmt.Errorf("looking for open transactions: %w", withCatalogHint(err))
		}
		if open.String == "" {
			return nil
		}

		waited := time.Since(began)
		if waited > lockTimeout && !wasTold {
			notify("waiting for open transactions to end: " + oldest.String)
			wasTold = true
		}
		if waited > lockRetryTimeout || !pause.For(ctx, lockPollInterval) {
			return fmt.Errorf("gave up after %s, because these transactions stay open: %s; end them, and migrate again",
				waited.Round(time.Second), oldest.String)
		}
	}
}

func hasTopics(ctx context.Context, db *sql.DB) (found bool, err error) {
	err = db.QueryRowContext(ctx, `SELECT to_regclass('txsvc.topics') IS NOT NULL`).Scan(&found)
	if err == nil && found {
		err = db.QueryRowContext(ctx, `SELECT EXISTS (SELECT FROM txsvc.topics)`).Scan(&found)
	}
	if err != nil {
		return false, fmt.Errorf("looking for topics: %w", err)
	}

	return found, nil
}

// withCatalogHint adds the way out to the error of a query whose catalogs are hidden.
func withCatalogHint(err error) error {
	if !hasCode(err, insufficientPrivilege) {
		return err
	}

	return fmt.Errorf("%w; this upgrade has to see the other sessions, so let an administrator run "+
		"GRANT SELECT ON pg_locks, pg_stat_activity TO the role that migrates", err)
}

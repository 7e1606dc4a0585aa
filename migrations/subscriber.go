package migrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/pressly/goose/v3"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// subscriberGap separates the ids of a subscriber's own entries in a version
// table from those that its publisher will send.
const subscriberGap = 100_000

// publisherTimeout is how long a subscriber waits for a migration of its publisher. A
// subscription that has halted tries again every five seconds.
const publisherTimeout = 20 * time.Second

// isSubscribed reports whether a logical subscription writes the table. If the
// user may not know that, it warns and returns false.
func isSubscribed(ctx context.Context, db *sql.DB, table string, notify func(string)) (subscribed bool, err error) {
	const query = `SELECT EXISTS (SELECT FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid
		WHERE c.relnamespace = 'txsvc'::regnamespace AND 'txsvc.' || c.relname = $1)`

	err = db.QueryRowContext(ctx, query, table).Scan(&subscribed)
	if hasCode(err, insufficientPrivilege) {
		notify("this role may not read pg_subscription_rel, so the database does not count as a logical subscriber")
		return false, nil
	}

	return subscribed, err
}

// prepareSubscriber reports whether a logical subscription writes the set's version
// table, and then makes room for the subscriber's own entries.
func prepareSubscriber(ctx context.Context, as logins, set Set, notify func(string)) (isSubscriber bool, err error) {
	if subscribed, err := isSubscribed(ctx, as.user, set.table(), notify); err != nil || !subscribed {
		return false, err
	}

	notify("this database is a logical subscriber: after its publisher and it are migrated, " +
		"run ALTER SUBSCRIPTION … REFRESH PUBLICATION here")

	// An id that both sides use would halt the subscription.
	//nolint:gosec // no user input
	skip := fmt.Sprintf(`SELECT setval(pg_get_serial_sequence($1, 'id'), coalesce(max(id), 0) + $2) FROM %s`,
		set.table())
	_, err = as.of(set).ExecContext(ctx, skip, set.table(), subscriberGap)

	return true, err
}

// followPublisher applies the migrations that a logical subscriber lacks. It trusts
// the tables, because replication copies the entries of the version table, but not
// the changes that they stand for.
//
// A subscription halts at a table or column that the subscriber lacks. That ends
// with the migration that adds the name, but a removed name never comes back. So
// a migration that removes a name waits for the publisher's entry, which arrives
// after the last row with that name.
func followPublisher(ctx context.Context, as logins, set Set, notify func(string)) error {
	db := as.of(set)
	steps, err := stepsOf(set)
	if err != nil {
		return err
	}
	has, err := existingObjects(ctx, db)
	if err != nil {
		return err
	}

	reached := reachedVersion(steps, has)
	for _, s := range steps {
		if s.version <= reached {
			continue
		}

		if err := awaitPublisher(ctx, db, set, s, notify); err != nil {
			return err
		}
		if err := retryOnLockTimeout(ctx, as.user, notify, func() error { return applyStep(ctx, db, set, s) }); err != nil {
			return err
		}
	}

	return nil
}

// awaitPublisher waits for the publisher's entry of a migration, if that migration
// removes a subscribed table, or a column of one.
func awaitPublisher(ctx context.Context, db *sql.DB, set Set, s step, notify func(string)) error {
	const selectSubscribed = `SELECT EXISTS (SELECT FROM pg_subscription_rel JOIN pg_attribute ON attrelid = srrelid
		JOIN pg_class c ON c.oid = srrelid AND relnamespace = 'txsvc'::regnamespace
		WHERE ARRAY['txsvc.' || relname, 'txsvc.' || relname || '.' || attname] && $1::text[] COLLATE "C")`

	var removed []string
	for _, c := range s.changes {
		if c.hasRows {
			removed = append(removed, c.object)
		}
	}

	var isNeeded bool
	if err := db.QueryRowContext(ctx, selectSubscribed, removed).Scan(&isNeeded); err != nil || !isNeeded {
		return err
	}

	for attempt, began := 0, time.Now(); ; attempt++ {
		if applied, err := appliedVersions(ctx, db, set); err != nil || applied[s.version] {
			return err
		}

		if attempt == 0 {
			notify(fmt.Sprintf("waiting for migration %d of the publisher", s.version))
		}
		if time.Since(began) > publisherTimeout || !pause.For(ctx, lockPollInterval) {
			return fmt.Errorf("migration %d removes names that the subscription still needs: "+
				"migrate the publisher first, let this subscriber catch up, and migrate here again; "+
				"or drop the subscription if you switch over now", s.version)
		}
	}
}

// applyStep applies a migration, and writes its entry unless the publisher's has arrived.
func applyStep(ctx context.Context, db *sql.DB, set Set, s step) error {
	apply := func(options ...goose.ProviderOption) error {
		provider, err := newProvider(db, set, options...)
		if err == nil {
			_, err = provider.ApplyVersion(ctx, s.version, true)
		}
		return err
	}

	err := apply()
	if errors.Is(err, goose.ErrAlreadyApplied) {
		return apply(goose.WithDisableVersioning(true))
	}

	return err
}

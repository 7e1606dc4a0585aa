package migrations

import (
	"context"
	"database/sql"
	"fmt"
)

// subscriberGap separates the ids of a subscriber's own entries in a version
// table from those that its publisher will send.
const subscriberGap = 100_000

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

// prepareSubscriber lets a logical subscriber migrate before or after its
// publisher. Replication copies the entries of the version table, but not the
// changes that they stand for.
func prepareSubscriber(ctx context.Context, as logins, set Set, notify func(string)) error {
	if subscribed, err := isSubscribed(ctx, as.user, set.table(), notify); err != nil || !subscribed {
		return err
	}

	notify("this database is a logical subscriber: migrate its publisher, too, " +
		"and then run ALTER SUBSCRIPTION … REFRESH PUBLICATION here")

	db := as.of(set)
	has, err := existingObjects(ctx, db)
	if err != nil {
		return err
	}
	steps, err := stepsOf(set)
	if err != nil {
		return err
	}

	// Trust the tables, and forget the entries that are ahead of them.
	//nolint:gosec // no user input
	forget := fmt.Sprintf(`DELETE FROM %s WHERE version_id > $1 AND version_id <= $2`, set.table())
	if _, err := db.ExecContext(ctx, forget, reachedVersion(steps, has), steps[len(steps)-1].version); err != nil {
		return err
	}

	// An id that both sides use would halt the subscription.
	//nolint:gosec // no user input
	skip := fmt.Sprintf(`SELECT setval(pg_get_serial_sequence($1, 'id'), coalesce(max(id), 0) + $2) FROM %s`,
		set.table())
	_, err = db.ExecContext(ctx, skip, set.table(), subscriberGap)

	return err
}

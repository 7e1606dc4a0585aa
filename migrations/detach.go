package migrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// Copy describes a database that Detach is about to change.
type Copy struct {
	Database string
	Waiting  int64 // messages and prepared transactions that will never be sent
}

// ErrInUse means that a replica of the service is connected to the database.
var ErrInUse = errors.New("a replica of txsvc is connected to this database: " +
	"if the database really is a copy, stop its replicas first")

var (
	errSubscriber = errors.New("this database is a logical subscriber, so its rows would come back: " +
		"drop the subscription first")
	errOldSchema = errors.New("the service's tables are missing or old: run txsvc migrate up first")
)

const describeCopy = `SELECT current_database(),
	(SELECT count(*) FROM txsvc.current WHERE delivery IN ('pending', 'scheduled') OR state = 'prepared')
	+ (SELECT count(*) FROM txsvc.published WHERE NOT reserved)`

// detach keeps the committed transactions, so that their ids are still answered.
// Without the rows of txsvc.producers, the copy leaves the check-backs for the
// original's new half messages alone.
const detach = `
	LOCK TABLE txsvc.transactions, txsvc.published IN EXCLUSIVE MODE;
	DELETE FROM txsvc.history WHERE transaction_id IN (SELECT id FROM txsvc.prepared);
	DELETE FROM txsvc.transactions WHERE state = 'prepared';
	UPDATE txsvc.transactions SET delivery = 'none', delivered_at = NULL, lease_until = NULL, last_error = NULL,
		decided_at = coalesce(decided_at, now()) WHERE delivery <> 'none';
	UPDATE txsvc.sending
		SET seqs = NULL, routes = NULL, brokers = NULL, queues = NULL, selectors = NULL, reasons = NULL
		WHERE seqs IS NOT NULL;
	TRUNCATE txsvc.published, txsvc.prepared, txsvc.producers, txsvc.visible, txsvc.brokers, txsvc.losses,
		txsvc.receipts, txsvc.dead_letters, txsvc.dead_letter_queues;
	INSERT INTO txsvc.audit (request_id, principal, remote, action, outcome)
		VALUES (gen_random_uuid(), session_user, coalesce(host(inet_client_addr()), ''),
			'txsvc migrate detach', 'done')`

// Detach leaves a copy of a database with nothing to send or repair. Its
// transactions get the delivery "none". Detach changes nothing if confirm
// returns an error, or if a replica is connected.
func Detach(ctx context.Context, url string, notify func(string), confirm func(Copy) error) error {
	return withMigrationLock(ctx, url, notify, func(db *sql.DB) error {
		if err := checkDetachable(ctx, db, notify); err != nil {
			return err
		}

		var c Copy
		if err := db.QueryRowContext(ctx, describeCopy).Scan(&c.Database, &c.Waiting); err != nil {
			return fmt.Errorf("counting the waiting messages: %w", err)
		}
		if err := confirm(c); err != nil {
			return err
		}

		return retryOnLockTimeout(ctx, db, notify, func() error {
			// A replica may have started during the question, or the wait for a lock.
			if err := checkDetachable(ctx, db, notify); err != nil {
				return err
			}

			_, err := db.ExecContext(ctx, detach) // several statements are one transaction
			return err
		})
	})
}

func checkDetachable(ctx context.Context, db *sql.DB, notify func(string)) error {
	const query = `SELECT to_regclass('txsvc.dead_letters') IS NOT NULL,
		EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'txsvc')`

	var migrated, inUse bool
	if err := db.QueryRowContext(ctx, query).Scan(&migrated, &inUse); err != nil {
		return fmt.Errorf("looking for running replicas: %w", err)
	}

	subscribed, err := isSubscribed(ctx, db, "txsvc.transactions", notify)
	switch {
	case err != nil:
		return fmt.Errorf("looking for subscriptions: %w", err)
	case inUse:
		return ErrInUse
	case subscribed:
		return errSubscriber
	case !migrated:
		return errOldSchema
	}

	return nil
}

package servicetest

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/await"
)

// Exec executes a statement in a transaction that may write, even if the
// database is read-only by default.
func (e *Env) Exec(sql string) {
	e.T.Helper()

	err := pgx.BeginTxFunc(context.Background(), e.DB, pgx.TxOptions{AccessMode: pgx.ReadWrite}, func(tx pgx.Tx) error {
		_, err := tx.Exec(context.Background(), sql)
		return err
	})
	if err != nil {
		e.T.Fatalf("%s: %v", strings.TrimSpace(sql), err)
	}
}

// Value returns the number that the query selects.
func (e *Env) Value(query string) (n int) {
	e.T.Helper()
	if err := e.DB.QueryRow(context.Background(), query).Scan(&n); err != nil {
		e.T.Fatal(err)
	}
	return n
}

// Hold takes the advisory lock that blocks transactions of the kind "slow" with
// this shard key, until release is called.
func (e *Env) Hold(shardKey string) (release func()) {
	e.T.Helper()

	tx, err := e.DB.Begin(context.Background())
	if err != nil {
		e.T.Fatal(err)
	}
	if _, err := tx.Exec(context.Background(), `SELECT pg_advisory_xact_lock(hashtext($1))`, shardKey); err != nil {
		e.T.Fatal(err)
	}

	return sync.OnceFunc(func() { _ = tx.Rollback(context.Background()) })
}

// Publish publishes a message in its own transaction, and returns its id.
func (e *Env) Publish(arguments string) (id string) {
	e.T.Helper()
	if err := e.DB.QueryRow(e.T.Context(), `SELECT txsvc.publish('`+e.Topic+`', `+arguments+`)`).Scan(&id); err != nil {
		e.T.Fatal(err)
	}
	return id
}

// AwaitTopic waits until the service has added the test's topic to
// txsvc.topics, so that txsvc.publish accepts it.
func (e *Env) AwaitTopic() {
	e.T.Helper()
	await.True(e.T, RecoverLimit, "the topic is declared", func() bool {
		var known bool
		const query = `SELECT EXISTS (SELECT FROM txsvc.topics WHERE name = $1)`
		err := e.DB.QueryRow(e.T.Context(), query, e.Topic).Scan(&known)
		return err == nil && known
	})
}

// AwaitDelivered waits until no committed transaction is pending.
func (e *Env) AwaitDelivered() {
	e.T.Helper()

	await.Success(e.T, ReadyTimeout, func() error {
		if n := e.Value(`SELECT count(*) FROM txsvc.current WHERE delivery = 'pending'`); n > 0 {
			return fmt.Errorf("%d messages are pending", n)
		}
		return nil
	})
}

// AwaitAllSent is like AwaitDelivered, and also waits for published messages that
// have no row yet.
func (e *Env) AwaitAllSent() {
	e.T.Helper()
	await.True(e.T, ReadyTimeout, "the published messages", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.published`) == 0
	})
	e.AwaitDelivered()
}

// Committed returns the delivery state of each committed row, by id. It also
// checks that each row has its order, and each order its row.
func (e *Env) Committed() map[string]string {
	e.T.Helper()

	rows, err := e.DB.Query(context.Background(),
		`SELECT coalesce(t.id, o.id), coalesce(t.state, 'no row'), coalesce(t.delivery, ''), o.id IS NOT NULL
		FROM (SELECT * FROM txsvc.current WHERE kind = 'order.create') t FULL JOIN orders o ON o.id = t.id`)
	if err != nil {
		e.T.Fatal(err)
	}
	defer rows.Close()

	found := make(map[string]string)
	for rows.Next() {
		var id, state, delivery string
		var business bool
		if err := rows.Scan(&id, &state, &delivery, &business); err != nil {
			e.T.Fatal(err)
		}

		if business != (state == "committed") {
			e.T.Errorf("transaction %s: state %s, order there: %t", id, state, business)
		}
		if state == "committed" {
			found[id] = delivery
		}
	}
	if err := rows.Err(); err != nil {
		e.T.Fatal(err)
	}

	return found
}

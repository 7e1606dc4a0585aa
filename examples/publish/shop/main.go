// Command shop places an order with pgx.
//
// Usage: shop postgres://USER:PASSWORD@HOST:PORT/DATABASE
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
)

var errNegative = errors.New("an order is not negative")

func placeOrder(ctx context.Context, db *pgx.Conn, id, customer string, total int64) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		const insert = `insert into shop_order (id, customer, total) values ($1, $2, $3)`
		if _, err := tx.Exec(ctx, insert, id, customer, total); err != nil {
			return err
		}

		const publish = `select txsvc.publish($1, $2, $3::jsonb)`
		if _, err := tx.Exec(ctx, publish, "orders", customer, map[string]string{"order": id}); err != nil {
			return err
		}

		if total < 0 {
			return errNegative // rolls back both the order and its message
		}
		return nil
	})
}

func run(ctx context.Context, database string) error {
	db, err := pgx.Connect(ctx, database)
	if err != nil {
		return err
	}
	defer db.Close(ctx)

	// pgx fails the commit after an ignored error.
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, _ = tx.Exec(ctx, `select txsvc.publish('ordrs', 'customer-7', '{}')`)
		return nil
	})
	if !errors.Is(err, pgx.ErrTxCommitRollback) {
		return errors.New("an aborted transaction reported success")
	}

	if err := placeOrder(ctx, db, "pgx", "customer-7", 900); err != nil {
		return err
	}
	if err := placeOrder(ctx, db, "pgx-refused", "customer-7", -1); !errors.Is(err, errNegative) {
		return err
	}
	return nil
}

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

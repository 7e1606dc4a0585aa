package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// prepareAgainst gives the build that -against names a database with that
// build's own migrations, because a release cannot use a newer schema.
func (b *bench) prepareAgainst(ctx context.Context) (err error) {
	b.againstURL, err = b.createDatabase(ctx, "against", b.Against, "--example")
	if err != nil {
		return err
	}

	db, err := pgx.Connect(ctx, b.againstURL)
	if err != nil {
		return fmt.Errorf("connecting to the database of %s: %w", b.Against, err)
	}

	return errors.Join(makeTables(ctx, db, b.list), db.Close(ctx))
}

// takeAgainst measures the contender once with the build that -against names, if
// there is one and the contender is txsvc.
func (b *bench) takeAgainst(ctx context.Context, c *contender, warm time.Duration) error {
	if b.Against == "" || c.kind == "" {
		return nil
	}

	program := b.txsvc
	database := b.databaseURL
	defer func() {
		b.txsvc = program
		b.databaseURL = database
	}()

	b.txsvc = b.Against
	b.databaseURL = b.againstURL

	t, err := b.takeTurn(ctx, c, 0, warm)
	if err != nil {
		return fmt.Errorf("%s of %s: %w", c.name, b.Against, err)
	}
	c.against = append(c.against, t)

	return nil
}

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
)

// prepareDirs creates the directory for results, and the temporary one.
func (b *bench) prepareDirs() (err error) {
	if b.logDir != "" {
		if err := os.MkdirAll(b.logDir, 0o750); err != nil {
			return fmt.Errorf("making the directory for results: %w", err)
		}
	}

	b.dir, err = os.MkdirTemp("", "txsvc-bench-*")
	if err != nil {
		return fmt.Errorf("making a directory: %w", err)
	}
	b.onClose(func() { _ = os.RemoveAll(b.dir) })

	b.kinds = filepath.Join(b.dir, "kinds.yaml")
	return nil
}

// prepareService builds the service unless -txsvc names one, and creates its API key.
func (b *bench) prepareService(ctx context.Context) error {
	if err := b.prepareDirs(); err != nil {
		return err
	}

	b.txsvc = b.Incidents.program
	if b.txsvc == "" {
		b.txsvc = filepath.Join(b.dir, "txsvc")
		if err := b.build(ctx, b.Root, b.txsvc, "./cmd/txsvc"); err != nil {
			return err
		}
	}

	return b.ensureAPIKey(ctx)
}

// createDatabase creates or replaces a database, and returns its URL. The given
// build of txsvc migrates it with these flags, because each build has its own schema.
func (b *bench) createDatabase(ctx context.Context, name, txsvc string, flags ...string) (string, error) {
	err := execute(ctx, b.databaseURL, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)", "CREATE DATABASE "+name)
	if err != nil {
		return "", err
	}
	databaseURL := strings.Replace(b.databaseURL, "/txsvc?", "/"+name+"?", 1)

	migrate := exec.CommandContext(ctx, txsvc, append([]string{"migrate", "up"}, flags...)...)
	migrate.Env = []string{"TXSVC_DATABASE_URL=" + databaseURL}
	if out, err := migrate.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%s migrate up: %w: %s", txsvc, err, out)
	}

	return databaseURL, nil
}

// deploy prepares a service that stores notes: it writes the configuration, and
// creates the database, whose URL it returns.
func (b *bench) deploy(ctx context.Context, database string, config []byte) (string, error) {
	if err := os.WriteFile(b.kinds, config, 0o600); err != nil {
		return "", fmt.Errorf("writing the kinds: %w", err)
	}

	databaseURL, err := b.createDatabase(ctx, database, b.txsvc)
	if err != nil {
		return "", err
	}

	return databaseURL, execute(ctx, databaseURL, `CREATE SCHEMA bench`, fmt.Sprintf(notesTable, "incident"))
}

// startReplica starts a replica of a deployed service, and returns when it is
// ready. The name is that of its producer group and of its log.
func (b *bench) startReplica(ctx context.Context, name, databaseURL, nameserver string, env ...string) (*process, error) {
	start := func(address string) (command, error) {
		c, err := b.service("native")(address)
		c.env = append(c.env,
			"TXSVC_DATABASE_URL="+databaseURL,
			"TXSVC_NAMESERVERS="+nameserver,
			"TXSVC_ROCKETMQ_GROUP="+name,
			"TXSVC_LOG_LEVEL="+b.Incidents.logLevel,
		)
		c.env = append(c.env, env...)
		return c, err
	}

	return b.serveOne(ctx, &contender{name: name, start: start})
}

// execute uses a new connection, because PostgreSQL may have been restarted.
func execute(ctx context.Context, databaseURL string, statements ...string) error {
	db, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close(ctx)

	for _, statement := range statements {
		if _, err := db.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}

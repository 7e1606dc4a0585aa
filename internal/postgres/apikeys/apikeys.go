// Package apikeys reads and changes the API keys that are stored in PostgreSQL
// instead of a file.
package apikeys

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// reloadInterval is the interval at which the keys are read. A revoked key stays
// valid for up to this time.
const reloadInterval = 3 * time.Second

const (
	selectKeys = `SELECT hash, name, scopes, kinds, topics, coalesce(tenant, ''), created_at, expires_at
		FROM txsvc.api_keys
		ORDER BY created_at, hash`

	lockKeys = `LOCK TABLE txsvc.api_keys IN SHARE ROW EXCLUSIVE MODE`

	deleteKeys = `DELETE FROM txsvc.api_keys WHERE hash = ANY ($1)`
)

var insertKey = stmt.New(`INSERT INTO txsvc.api_keys (hash, name, scopes, kinds, topics, tenant, created_at, expires_at)
	VALUES (@hash, @name, @scopes, @kinds, @topics, nullif(@tenant, ''), @created_at, @expires_at)`)

// Table is the table of keys. It is safe for concurrent use.
type Table struct {
	db      *postgres.DB
	log     *slog.Logger
	keyring access.Keyring
	failing atomic.Bool
}

// New returns the keys of the database.
func New(db *postgres.DB, log *slog.Logger) *Table { return &Table{db: db, log: log} }

// Keyring returns the keys as they were read last. They stay valid while the
// database does not answer.
func (t *Table) Keyring() *access.Keyring { return &t.keyring }

// Failing reports whether the last attempt to read the keys failed.
func (t *Table) Failing() bool { return t.failing.Load() }

// Run reads the keys every few seconds, until ctx is done.
func (t *Table) Run(ctx context.Context) { pause.Later(ctx, reloadInterval, t.Read) }

// Read reloads the keyring from the database. After an error, it keeps the old
// keys, and reports the error through Failing and the log.
func (t *Table) Read(ctx context.Context) {
	keys, err := t.List(ctx)
	switch {
	case err == nil:
		t.keyring.Set(keys)
		if t.failing.Swap(false) {
			t.log.InfoContext(ctx, "the API keys in the database can be read again")
		}
	case ctx.Err() == nil && !t.failing.Swap(true):
		t.log.WarnContext(ctx, "failed to read API keys from the database; the known keys stay valid",
			"error", err)
	}
}

// List returns the keys, oldest first. Errors never contain a hash, even if
// somebody wrote a wrong row by hand.
func (t *Table) List(ctx context.Context) ([]access.Key, error) {
	keys, err := postgres.Collect(ctx, t.db, scanKey, selectKeys)
	return keys, postgres.Wrap(err, "reading API keys")
}

func scanKey(row pgx.CollectableRow) (k access.Key, err error) {
	var hash string
	var expires *time.Time
	if err := row.Scan(&hash, &k.Name, &k.Scopes, &k.Kinds, &k.Topics, &k.Tenant, &k.Created, &expires); err != nil {
		return k, err
	}
	if expires != nil {
		k.Expires = *expires
	}

	hasEmptyKinds := k.Kinds != nil && len(k.Kinds) == 0
	hasEmptyTopics := k.Topics != nil && len(k.Topics) == 0
	if hasEmptyKinds || hasEmptyTopics {
		return k, errors.New("an API key has an empty list of kinds or topics; use null to allow all")
	}

	k.Hash, err = access.ParseHash(hash)
	if err != nil {
		return k, fmt.Errorf("the hash of a key %w", err)
	}

	return k, k.Check()
}

// Change calls change with the present keys and stores the keys that it
// returns. After an error, nothing is changed. Concurrent callers run one after the
// other.
func (t *Table) Change(ctx context.Context, change func([]access.Key) ([]access.Key, error)) error {
	ctx, cancel := t.db.Bounded(ctx)
	defer cancel()

	return t.db.Write(ctx, func(conn sessions.Conn) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, lockKeys); err != nil {
				if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "42501" {
					return fmt.Errorf(
						"%w; connect as the owner of the tables, because the service's role only reads API keys", err)
				}
				return fmt.Errorf("locking the API keys: %w", err)
			}

			rows, err := tx.Query(ctx, selectKeys)
			if err != nil {
				return err
			}
			before, err := pgx.CollectRows(rows, scanKey)
			if err != nil {
				return fmt.Errorf("reading API keys: %w", err)
			}

			after, err := change(before)
			if err != nil {
				return err
			}

			return replaceKeys(ctx, tx, before, after)
		})
	})
}

func replaceKeys(ctx context.Context, tx pgx.Tx, before, after []access.Key) error {
	kept := make(map[access.Hash]bool)
	for _, k := range after {
		kept[k.Hash] = true
	}

	known := make(map[access.Hash]bool)
	gone := []string{}
	for _, k := range before {
		known[k.Hash] = true
		if !kept[k.Hash] {
			gone = append(gone, k.Hash.String())
		}
	}
	if _, err := tx.Exec(ctx, deleteKeys, gone); err != nil {
		return fmt.Errorf("removing API keys: %w", err)
	}

	for _, k := range after {
		if known[k.Hash] {
			continue
		}

		var expires *time.Time
		if !k.Expires.IsZero() {
			expires = &k.Expires
		}
		_, err := tx.Exec(ctx, insertKey, stmt.Args{
			"hash":       k.Hash.String(),
			"name":       k.Name,
			"scopes":     k.Scopes,
			"kinds":      k.Kinds,
			"topics":     k.Topics,
			"tenant":     k.Tenant,
			"created_at": k.Created,
			"expires_at": expires,
		})
		if err != nil {
			return fmt.Errorf("adding an API key: %w", err)
		}
	}

	return nil
}

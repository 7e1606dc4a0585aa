package verify

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// database reads the service's table. It has its own statements, so that it
// does not repeat mistakes of the service.
type database struct {
	pool         *pgxpool.Pool
	minID, maxID string        // the run's ids sort between these bounds
	retryTimeout time.Duration // how long a query is retried
}

const (
	rowColumns = `id, kind, state, delivery, abandoned, shard_key, topic, tag, keys, properties,
	broker, queue_id, selector, reason, uniq_key, result::text, rejection::text, created_at, decided_at, seq,
	coalesce((SELECT max(h.detail) FROM txsvc.history h
		WHERE h.transaction_id = id AND h.event = 'rerouted' AND h.detail LIKE '%declared gone for good%'), '')`
	rowBatchSize = 5000
)

// openDatabase connects, and checks that the table exists.
func openDatabase(ctx context.Context, url, prefix string, retryTimeout time.Duration) (*database, error) {
	config, err := pgurl.Parse(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = 2

	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("preparing the connection to the database: %w", err)
	}

	// The prefix ends in "-", and "." follows "-" in ASCII, so the range holds
	// exactly the ids with the prefix.
	d := &database{
		pool:         pool,
		minID:        prefix,
		maxID:        prefix[:len(prefix)-1] + ".",
		retryTimeout: retryTimeout,
	}
	if err := retry(ctx, startTimeout, d.checkSchema); err != nil {
		pool.Close()
		return nil, err
	}

	return d, nil
}

func (d *database) checkSchema(ctx context.Context) error {
	var hasTable, isMigrated bool
	err := d.pool.QueryRow(ctx, `SELECT to_regclass('txsvc.transactions') IS NOT NULL, to_regclass('txsvc.seq') IS NOT NULL`).
		Scan(&hasTable, &isMigrated)

	switch {
	case err != nil:
		return fmt.Errorf("asking the database: %w", err)
	case !hasTable:
		return errors.New("the database has no table txsvc.transactions: is it the one that the service uses?")
	case !isMigrated:
		return errors.New("the database lacks migrations of this program: run txsvc migrate up")
	}

	return nil
}

func (d *database) close() { d.pool.Close() }

func (d *database) scan(ctx context.Context, handle func(*Row)) error {
	const sql = `SELECT ` + rowColumns + ` FROM txsvc.current
		WHERE id > $1 COLLATE "C" AND id < $2 COLLATE "C" ORDER BY id COLLATE "C" LIMIT $3`

	after := d.minID
	for {
		n, last, err := d.query(ctx, handle, sql, after, d.maxID, rowBatchSize)
		if err != nil || n < rowBatchSize {
			return err
		}
		after = last
	}
}

func (d *database) find(ctx context.Context, ids []string, handle func(*Row)) error {
	_, _, err := d.query(ctx, handle, `SELECT `+rowColumns+` FROM txsvc.current WHERE id = ANY ($1)`, ids)
	return err
}

// query reads all rows before it calls handle. So a query that breaks and is
// repeated never returns a row twice.
func (d *database) query(
	ctx context.Context, handle func(*Row), sql string, args ...any,
) (n int, last string, err error) {
	var list []*Row
	err = retry(ctx, d.retryTimeout, func(ctx context.Context) error {
		rows, _ := d.pool.Query(ctx, sql, args...) // CollectRows returns the error
		list, err = pgx.CollectRows(rows, scanRow)
		return err
	})
	if err != nil {
		return 0, "", fmt.Errorf("reading the transactions' rows: %w", err)
	}

	for _, r := range list {
		handle(r)
		last = r.ID
	}

	return len(list), last, nil
}

func scanRow(rows pgx.CollectableRow) (*Row, error) {
	r := new(Row)
	var properties []byte
	var result, rejectionJSON *string
	err := rows.Scan(
		&r.ID, &r.Kind, &r.State, &r.Delivery, &r.Abandoned, &r.ShardKey, &r.Topic, &r.Tag, &r.Keys, &properties,
		&r.Broker, &r.QueueID, &r.Selector, &r.Reason, &r.MessageID, &result, &rejectionJSON, &r.CreatedAt,
		&r.DecidedAt,
		&r.Line, &r.Moved,
	)
	if err != nil {
		return nil, err
	}

	r.Selector, r.Lane, _ = strings.Cut(r.Selector, ":") // the column has the selector, a colon and the lane
	if result != nil {
		r.Result = []byte(*result)
	}

	if properties != nil {
		if err := json.Unmarshal(properties, &r.Properties); err != nil {
			return nil, fmt.Errorf("properties of %s: %w", r.ID, err)
		}
	}

	if rejectionJSON != nil {
		var stored struct {
			Message string `json:"message"`
			rejection
		}
		if err := json.Unmarshal([]byte(*rejectionJSON), &stored); err != nil {
			return nil, fmt.Errorf("rejection of %s: %w", r.ID, err)
		}
		r.RejectHash, r.Rejection = rejectionContent(truncateRejection(stored.Message), &stored.rejection)
	}

	return r, nil
}

// truncateRejection shortens the message of a rejection in the same way as the
// service's answers do.
func truncateRejection(message string) string {
	const maxLength = 1024
	if len(message) <= maxLength {
		return message
	}
	return strings.ToValidUTF8(message[:maxLength], "") + "…"
}

// countPending counts the pending rows between two ids. Only the rows beyond a
// watermark can be both tracked and pending. With a join in place of OFFSET 0 and the
// subquery, PostgreSQL would compute the state of every row.
const countPending = `SELECT (SELECT count(*) FROM txsvc.transactions
		WHERE delivery = 'pending' AND id > $1 COLLATE "C" AND id < $2 COLLATE "C")
	+ (SELECT count(*) FROM txsvc.producers p, LATERAL (
			SELECT id, delivery, uniq_key FROM txsvc.transactions
			WHERE created_at >= p.visible_before AND created_at < p.ceiling OFFSET 0) t
		WHERE t.delivery = 'tracked' AND left(t.uniq_key, 20) = p.prefix
			AND t.id > $1 COLLATE "C" AND t.id < $2 COLLATE "C"
			AND (SELECT c.delivery FROM txsvc.current c WHERE c.id = t.id) = 'pending')`

func (d *database) pending(ctx context.Context) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	if err := d.pool.QueryRow(ctx, countPending, d.minID, d.maxID).Scan(&n); err != nil {
		return 0, fmt.Errorf("counting the pending rows: %w", err)
	}
	return n, nil
}

// tableNamePattern matches valid names of business tables.
var tableNamePattern = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z0-9_]*(\.[a-zA-Z_][a-zA-Z0-9_]*)?$`)

// hasTable reports whether the table exists, with a column id of type text.
func (d *database) hasTable(ctx context.Context, table string) (exists bool, err error) {
	if !tableNamePattern.MatchString(table) {
		return false, fmt.Errorf("table %q: a name, or schema and name, are needed", table)
	}

	err = retry(ctx, startTimeout, func(ctx context.Context) error {
		return d.pool.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_attribute
			WHERE attrelid = to_regclass($1) AND attname = 'id'
			AND atttypid IN ('text'::regtype, 'varchar'::regtype))`, table).Scan(&exists)
	})
	return exists, err
}

// readChanges calls handle for each id of the run in a business table. If ids is
// not nil, it looks only for these.
func (d *database) readChanges(ctx context.Context, table string, ids []string, handle func(id string)) error {
	from := pgx.Identifier(strings.Split(table, ".")).Sanitize()
	sql := `SELECT id FROM ` + from + ` WHERE id COLLATE "C" > $1 AND id COLLATE "C" < $2`
	args := []any{d.minID, d.maxID}
	if ids != nil {
		sql = `SELECT id FROM ` + from + ` WHERE id = ANY ($1)`
		args = []any{ids}
	}

	var found []string
	err := retry(ctx, d.retryTimeout, func(ctx context.Context) (err error) {
		rows, _ := d.pool.Query(ctx, sql, args...) // CollectRows returns the error
		found, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	if err != nil {
		return fmt.Errorf("reading the table %s: %w", table, err)
	}

	for _, id := range found {
		handle(id)
	}
	return nil
}

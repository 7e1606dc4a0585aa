package losses

import (
	"context"
	"fmt"
	"time"
	"unique"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// pageRows is the size of a page. Rows with the same time as the last one
	// come in addition.
	pageRows = 50_000
)

var (
	pageEnd    = statements.Get("pageEnd")
	selectPage = statements.Get("selectPage")
)

// pageSettings keep PostgreSQL in one process, because requests need the other
// cores.
const pageSettings = `SELECT
	set_config('work_mem', '32MB', true),
	set_config('max_parallel_workers_per_gather', '0', true)`

// SentPage returns the first rows that match, oldest first, and the time at
// which the next page begins.
func (r *Repairs) SentPage(ctx context.Context, q txn.SentQuery) (rows []txn.Sent, next time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.LongTimeout) // the rows may have to come from the disk
	defer cancel()

	args := stmt.Args{
		"since":        q.Since,
		"until":        q.Until,
		"rows":         pageRows,
		"broker":       q.Broker,
		"topic":        q.Topic,
		"tenant":       q.Tenant,
		"kinds":        orNull(q.Kinds),
		"topics":       orNull(q.Topics),
		"result_kinds": append([]string{}, r.resultKinds...),
	}

	err = pgx.BeginFunc(ctx, r.db.Pool(), func(tx pgx.Tx) error {
		settings := &pgx.Batch{}
		settings.Queue(postgres.AllowLong)
		settings.Queue(postgres.IndexPlans)
		settings.Queue(pageSettings)
		if err := tx.SendBatch(ctx, settings).Close(); err != nil {
			return err
		}

		if err := tx.QueryRow(ctx, pageEnd, args.UsedBy(pageEnd)).Scan(&next); err != nil {
			return err
		}

		args["until"] = next
		found, err := tx.Query(ctx, selectPage, args)
		if err == nil {
			rows, err = pgx.CollectRows(found, scanSent)
		}
		return err
	})
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("reading delivered rows: %w", err)
	}

	if len(rows) >= pageRows {
		next = rows[len(rows)-1].At.Add(time.Microsecond)
	}
	return rows, next, nil
}

func orNull(list []string) any {
	if len(list) == 0 {
		return nil
	}
	return list
}

func scanSent(row pgx.CollectableRow) (s txn.Sent, err error) {
	err = row.Scan(&s.ID, &s.UniqKey, &s.Topic, &s.Queue.Broker, &s.Queue.ID, &s.Epoch, &s.At, &s.Earliest,
		&s.Confirmed, &s.HasBody)

	s.Topic = unique.Make(s.Topic).Value()
	s.Queue.Broker = unique.Make(s.Queue.Broker).Value()
	s.At = s.At.UTC()

	return s, err
}

var selectSentRow = statements.Get("selectSentRow")

// SentRow returns the row with the id, unless it is missing or pending.
func (r *Repairs) SentRow(ctx context.Context, id string) ([]txn.Sent, error) {
	found, err := postgres.Collect(ctx, r.db, scanSent, selectSentRow, stmt.Args{
		"id":           id,
		"result_kinds": append([]string{}, r.resultKinds...),
	})
	return found, postgres.Wrap(err, "reading transaction %s", id)
}

var lastSent = statements.Get("lastSent")

// LastSent returns the broker's last row in a span of time, if it is among the
// last 100,000 of all brokers.
func (r *Repairs) LastSent(ctx context.Context, broker string, since, until time.Time) ([]txn.Sent, error) {
	var id string
	err := r.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, lastSent, stmt.Args{"broker": broker, "since": since, "until": until}).Scan(&id)
	})
	if err != nil {
		return nil, fmt.Errorf("looking for the last delivery to broker %s: %w", broker, err)
	}

	return r.SentRow(ctx, id)
}

var busyTopics = statements.Get("busyTopics")

// bitmapPlans makes a scan read each page once. Sessions fill different pages at the
// same time, so in the order of an index nearly each row would cost a page.
const bitmapPlans = `SELECT set_config('enable_indexscan', 'off', true), set_config('enable_bitmapscan', 'on', true)`

// BusyTopics returns a topic of each broker that got about that many messages or more
// in a span of time.
func (r *Repairs) BusyTopics(
	ctx context.Context, brokers []string, since, until time.Time, rows int,
) (map[string]string, error) {
	topics := make(map[string]string)
	err := r.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, bitmapPlans); err != nil {
			return err
		}

		// ForEachRow also returns the error of Query.
		found, _ := tx.Query(ctx, busyTopics, stmt.Args{"brokers": brokers, "since": since, "until": until, "rows": rows})

		var broker, topic string
		_, err := pgx.ForEachRow(found, []any{&broker, &topic}, func() error {
			topics[broker] = topic
			return nil
		})
		return err
	})

	return topics, postgres.Wrap(err, "counting the recent deliveries")
}

// messageIDs also finds published messages that are visible and have no row
// yet. Those are in the batch that their topic's sender has taken.
const messageIDs = `SELECT id, uniq_key FROM txsvc.transactions WHERE id = ANY ($1) AND state = 'committed'
	UNION ALL
	SELECT coalesce(p.id, p.uniq_key), p.uniq_key
	FROM txsvc.sending s JOIN txsvc.published p ON p.topic = s.topic AND p.seq = ANY (s.seqs)
	WHERE coalesce(p.id, p.uniq_key) = ANY ($1)`

// MessageIDs returns the UNIQ_KEY of each committed transaction among the ids.
func (r *Repairs) MessageIDs(ctx context.Context, ids []string) (map[string]string, error) {
	scan := func(row pgx.Row) (id, uniqKey string, err error) {
		err = row.Scan(&id, &uniqKey)
		return id, uniqKey, err
	}
	found, err := postgres.CollectMap(ctx, r.db, scan, messageIDs, postgres.Planned, ids)

	return found, postgres.Wrap(err, "looking for the rows of messages")
}

// DeletedUntil returns the latest delivery among the rows that the retention
// has deleted.
func (r *Repairs) DeletedUntil(ctx context.Context) (time.Time, error) {
	at, err := postgres.Value[time.Time](ctx, r.db, `SELECT coalesce(max(deleted_until), 'epoch') FROM txsvc.retention`)
	return at, postgres.Wrap(err, "reading the progress of the retention")
}

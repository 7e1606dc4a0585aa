package published

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
)

// DeclaredTopics returns the declared topics among the names, with the settings
// of the process that declared them last. A topic without its row in
// txsvc.sending counts as undeclared, because nobody can send its messages.
func (m *Messages) DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error) {
	topics, err := postgres.Collect(ctx, m.db, pgx.RowToStructByPos[txn.DeclaredTopic],
		`SELECT name, ordered, selector, proxied, no_rewind, result_kinds, only_own_keys
			FROM txsvc.topics
			JOIN txsvc.sending_topics() ON topic = name
			WHERE name = ANY ($1)
			ORDER BY name`, names)
	return topics, postgres.Wrap(err, "reading which topics messages can be published to")
}

// declare adds the topic, and only updates its row if something differs. It only
// adds to result_kinds, because other services have their own kinds.
const declare = `WITH sender AS (
		INSERT INTO txsvc.senders (topic)
		SELECT $1::text WHERE (SELECT batch FROM txsvc.sending WHERE topic = $1 ORDER BY batch DESC LIMIT 1) IS NULL)
	INSERT INTO txsvc.topics AS t (name, ordered, selector, line_seed, proxied, no_rewind, result_kinds, only_own_keys)
	VALUES ($1, $2, $3, $4, $5, coalesce($6, false), $7, $8)
	ON CONFLICT (name) DO UPDATE SET ordered = $2, selector = $3, proxied = $5, no_rewind = coalesce($6, t.no_rewind),
		result_kinds = (SELECT array_agg(DISTINCT kind) FROM unnest(t.result_kinds || $7) AS kind),
		only_own_keys = $8, declared_at = excluded.declared_at
	WHERE (t.ordered, t.selector, t.proxied, t.no_rewind) <> ($2, $3, $5, coalesce($6, t.no_rewind))
		OR t.only_own_keys <> $8 OR NOT coalesce(t.result_kinds, '{}') @> $7`

// lockSenders makes replicas of older releases wait, so that none of their
// statements misses a row that is being moved. It does not wait for pg_dump.
const lockSenders = `LOCK TABLE ONLY txsvc.senders IN EXCLUSIVE MODE`

// moveSenders moves the rows of new topics, and those of older releases, to
// txsvc.sending. Migration 118 explains the two tables.
const moveSenders = `WITH moved AS (DELETE FROM ONLY txsvc.senders WHERE topic IS NOT NULL RETURNING *)
	INSERT INTO txsvc.sending (topic, sender, until, places, routes, brokers, queues, selectors, reasons)
	SELECT topic, sender, until, places, routes, brokers, queues, selectors, reasons FROM moved
	WHERE topic NOT IN (SELECT topic FROM txsvc.sending_topics())`

// Declare stores the topics to which messages can be published, with the
// selectors that this process uses for them.
func (m *Messages) Declare(ctx context.Context, topics []txn.DeclaredTopic) error {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(postgres.FixedPlans)
	batch.Queue(lockSenders)
	for _, t := range topics {
		batch.Queue(declare, t.Name, t.Ordered, t.Selector, rows.LineSeed(t.Name), t.Proxied,
			t.NoRewind, t.ResultKinds, t.OnlyOwnKeys)
	}
	batch.Queue(moveSenders)
	batch.Queue(`COMMIT`)

	return postgres.Wrap(m.db.BatchUnconfirmed(ctx, batch), "declaring topics")
}

const declareMissing = `WITH sender AS (INSERT INTO txsvc.senders (topic) VALUES ($1) ON CONFLICT (topic) DO NOTHING)
	INSERT INTO txsvc.topics (name, ordered, selector, line_seed, proxied, only_own_keys) VALUES ($1, $2, $3, $4, $5, $6)
	ON CONFLICT (name) DO NOTHING`

// DeclareMissing stores a topic unless the database has it, and reports whether
// the topic was missing. A running service may rely on the stored settings.
func (m *Messages) DeclareMissing(ctx context.Context, t txn.DeclaredTopic) (bool, error) {
	n, err := m.db.Exec(ctx, declareMissing, t.Name, t.Ordered, t.Selector, rows.LineSeed(t.Name), t.Proxied,
		t.OnlyOwnKeys)
	return n > 0, postgres.Wrap(err, "declaring topic %s", t.Name)
}

// notifyOn turns on notifications for the topics. It returns false if
// txsvc.publish would send none; see txsvc.may_notify.
const notifyOn = `WITH switched AS (
		UPDATE txsvc.topics SET asleep = true
		WHERE name = ANY ($1) AND NOT asleep AND (SELECT txsvc.may_notify()) RETURNING name)
	SELECT count(*) = cardinality($1) AND txsvc.may_notify()
	FROM (SELECT name FROM switched UNION SELECT name FROM txsvc.topics WHERE name = ANY ($1) AND asleep) AS t`

// NotifyOn turns on notifications for each message that is published to one of
// the topics. It returns false if that does not work for all of them.
func (m *Messages) NotifyOn(ctx context.Context, topics []string) (notified bool, err error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()

	err = m.db.Pool().AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		if sessions.Of(conn.Conn()).Pooled() || m.db.CannotListen() { // a pooler allows no LISTEN
			return nil
		}
		return conn.QueryRow(ctx, notifyOn, topics).Scan(&notified)
	})
	if err != nil {
		return false, fmt.Errorf("asking for notifications of published messages: %w", err)
	}

	return notified, nil
}

// NotifyOff turns the notifications off again.
func (m *Messages) NotifyOff(ctx context.Context, topics []string) error {
	_, err := m.db.ExecUnconfirmed(ctx, `UPDATE txsvc.topics SET asleep = false WHERE name = ANY ($1) AND asleep`,
		topics)
	return postgres.Wrap(err, "ending notifications of published messages")
}

// selectOverdue also reads txsvc.sending, which has the topics that were retired.
const selectOverdue = `SELECT array_agg(name ORDER BY name)
	FROM (SELECT name FROM txsvc.topics UNION SELECT topic FROM txsvc.sending_topics()
		UNION SELECT topic FROM ONLY txsvc.senders) AS t
	WHERE now() - interval '1 minute' > least(
		(SELECT created_at FROM txsvc.published WHERE topic = t.name ORDER BY n LIMIT 1),
		(SELECT min(deliver_at) FROM txsvc.transactions WHERE delivery = 'scheduled' AND topic = t.name))`

// Overdue returns the topics whose first published or due message has waited for
// more than a minute, sorted.
func (m *Messages) Overdue(ctx context.Context) ([]string, error) {
	topics, err := postgres.Value[[]string](ctx, m.db, selectOverdue)
	return topics, postgres.Wrap(err, "looking for published messages that wait")
}

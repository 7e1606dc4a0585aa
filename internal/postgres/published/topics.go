package published

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// DeclaredTopics returns the declared topics among the names, with the settings
// of the process that declared them last. A topic without its row in
// txsvc.sending counts as undeclared, because nobody can send its messages.
func (m *Messages) DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error) {
	topics, err := postgres.Collect(ctx, m.db, pgx.RowToStructByPos[txn.DeclaredTopic],
		selectDeclared, stmt.Args{"names": names})
	return topics, postgres.Wrap(err, "reading the declared topics")
}

// Declare stores the topics to which messages can be published, with the
// selectors that this process uses for them.
func (m *Messages) Declare(ctx context.Context, topics []txn.DeclaredTopic) error {
	// All processes lock the topics' rows in this order.
	topics = slices.SortedFunc(slices.Values(topics), func(a, b txn.DeclaredTopic) int {
		return cmp.Compare(a.Name, b.Name)
	})
	names := make([]string, len(topics))

	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(postgres.FixedPlans)
	for i, t := range topics {
		names[i] = t.Name
		batch.Queue(declare, stmt.Args{
			"name": t.Name, "ordered": t.Ordered, "selector": t.Selector,
			"proxied": t.Proxied, "only_own_keys": t.OnlyOwnKeys, "no_rewind": t.NoRewind, "result_kinds": t.ResultKinds,
		})
	}
	batch.Queue(addBatchLeases, stmt.Args{"names": names})
	batch.Queue(`COMMIT`)

	return postgres.Wrap(m.db.BatchUnconfirmed(ctx, batch), "declaring topics")
}

// DeclareMissing stores a topic unless the database has it, and reports whether
// the topic was missing. A running service may rely on the stored settings.
func (m *Messages) DeclareMissing(ctx context.Context, t txn.DeclaredTopic) (bool, error) {
	n, err := m.db.Exec(ctx, declareMissing, stmt.Args{
		"name": t.Name, "ordered": t.Ordered, "selector": t.Selector,
		"proxied": t.Proxied, "only_own_keys": t.OnlyOwnKeys,
	})
	return n > 0, postgres.Wrap(err, "declaring topic %s", t.Name)
}

// NotifyOn turns on notifications for each message that is published to one of
// the topics. It returns false if that does not work for all of them.
func (m *Messages) NotifyOn(ctx context.Context, topics []string) (notified bool, err error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()

	err = m.db.Pool().AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		if sessions.Of(conn.Conn()).Pooled() || m.db.CannotListen() { // a pooler allows no LISTEN
			return nil
		}
		return conn.QueryRow(ctx, notifyOn, stmt.Args{"topics": topics}).Scan(&notified)
	})
	if err != nil {
		return false, fmt.Errorf("turning on notifications for published messages: %w", err)
	}

	return notified, nil
}

// NotifyOff turns the notifications off again.
func (m *Messages) NotifyOff(ctx context.Context, topics []string) error {
	_, err := m.db.ExecUnconfirmed(ctx, notifyOff, stmt.Args{"topics": topics})
	return postgres.Wrap(err, "turning off notifications for published messages")
}

// Overdue returns the topics whose first published or due message has waited for
// more than a minute, sorted.
func (m *Messages) Overdue(ctx context.Context) ([]string, error) {
	topics, err := postgres.Value[[]string](ctx, m.db, selectOverdue)
	return topics, postgres.Wrap(err, "looking for overdue published messages")
}

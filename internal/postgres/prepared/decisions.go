package prepared

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// Decisions stores prepared transactions and decides them. It is safe for
// concurrent use. No call takes longer than a few seconds.
type Decisions struct {
	db   *postgres.DB
	rows *rows.Table
}

// New returns the Decisions of a database.
func New(db *postgres.DB, table *rows.Table) *Decisions { return &Decisions{db: db, rows: table} }

// FindPrepared returns the prepared rows among the ids; see txn.Store.
func (s *Decisions) FindPrepared(ctx context.Context, ids []string) (map[string]txn.Prepared, error) {
	list, err := postgres.CollectFixed(ctx, s.db, func(row pgx.CollectableRow) (p txn.Prepared, err error) {
		err = row.Scan(&p.ID, &p.Tenant, &p.Kind, &p.Topic, &p.ShardKey, &p.Ordered, &p.TakesResult, &p.PreparedAt)
		return p, err
	}, selectPrepared, stmt.Args{"ids": ids})
	if err != nil {
		return nil, fmt.Errorf("looking for prepared transactions: %w", err)
	}

	found := make(map[string]txn.Prepared, len(list))
	for _, p := range list {
		found[p.ID] = p
	}

	return found, nil
}

// TakeDecisions decides prepared rows; see txn.Store.
func (s *Decisions) TakeDecisions(ctx context.Context, choices []txn.Choice) (decided []txn.Decided, err error) {
	if len(choices) == 0 {
		return nil, nil
	}

	batch := &pgx.Batch{}
	keys := orderedKeys(choices)
	if len(keys) > 0 {
		// Decide must see changes committed during the wait for the locks.
		batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
		sql, args := rows.LockKeys(keys)
		batch.Queue(sql, args...)
	}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(decide, s.decideArgs(choices)).Query(func(found pgx.Rows) (err error) {
		decided, err = pgx.CollectRows(found, scanDecided)
		return err
	})
	if len(keys) > 0 {
		batch.Queue(`COMMIT`)
	}

	writeBefore := time.Now().Add(s.db.Timing().WriteTimeout)
	if err := s.db.WriteBatch(ctx, batch); err != nil {
		return nil, fmt.Errorf("deciding %d prepared transactions: %w", len(choices), err)
	}

	for i := range decided {
		decided[i].Lease.WriteBefore = writeBefore
	}

	return decided, nil
}

func (s *Decisions) decideArgs(choices []txn.Choice) stmt.Args {
	n := len(choices)
	ids := make([]string, n)
	commits := make([]bool, n)
	results := make([]*string, n)
	bodies := make([][]byte, n)
	deciders := make([]string, n)
	for i, c := range choices {
		ids[i] = c.Prepared.ID
		commits[i] = c.Decision == txn.DecisionCommit
		bodies[i] = c.Body
		deciders[i] = string(c.By)
		if c.Result != nil {
			results[i] = new(string(c.Result))
		}
	}

	return stmt.Args{
		"ids": ids, "commits": commits, "results": results, "bodies": bodies, "deciders": deciders,
		"lease": s.db.Timing().Lease(),
	}
}

// orderedKeys returns the ordered keys that get new rows. They are sorted,
// so that concurrent calls lock in the same order.
func orderedKeys(choices []txn.Choice) []rows.OrderedKey {
	var all []rows.OrderedKey
	for _, c := range choices {
		if c.Prepared.Ordered && c.Decision == txn.DecisionCommit {
			all = append(all, rows.OrderedKey{Topic: c.Prepared.Topic, ShardKey: c.Prepared.ShardKey})
		}
	}

	return rows.SortedKeys(all)
}

func scanDecided(row pgx.CollectableRow) (d txn.Decided, err error) {
	t := new(txn.Transaction)
	var result *string
	err = row.Scan(&t.ID, &t.Tenant, &t.Kind, &t.State, &t.Delivery, &t.ShardKey, &t.Topic, &t.Tag,
		&t.Route.Queue.Broker, &t.Route.Queue.ID, &t.Route.Selector,
		&t.Route.Reason, &t.MessageID, &d.Half.CommitLogOffset, &d.Half.QueueOffset, &result, &t.CreatedAt,
		&t.DecidedAt, &t.Ordered, &d.Outbox, &d.Lease.Epoch)
	if err != nil {
		return d, err
	}

	t.Route.Selector, t.Route.Lane = rows.SelectorOf(t.Route.Selector)
	t.CreatedAt = t.CreatedAt.UTC()
	t.DecidedAt = t.DecidedAt.UTC()
	if result != nil {
		t.Result = json.RawMessage(*result)
	}

	// Send END_TRANSACTION as if it answered a check-back. Otherwise the broker
	// refuses it (code 604) once the message's immunity has passed.
	d.Half.UniqKey = t.MessageID
	d.Half.Broker = t.Route.Queue.Broker
	d.Half.FromCheck = true
	d.Half.Topic = t.Topic

	d.Transaction = t
	d.Lease.ID = t.ID
	return d, nil
}

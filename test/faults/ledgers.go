package faults

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

const propTxID = "TX_ID"

// ledger says which messages one topic must have.
type ledger struct {
	way   Way
	topic string
	read  func(ctx context.Context) (map[string]entry, error) // by the name of the message; see nameOf
}

// entry is what the databases say about one message.
type entry struct {
	committed bool   // the business change exists
	recorded  bool   // the row of the service, or the outcome of the shop, says "committed"
	queue     string // the chosen queue; empty: the rounds have compared it
	line      int64  // the sequence number; 0: there is no order, or the rounds have compared it
}

// nameOf returns the name under which a ledger has the message. Nobody but the
// service knows the TX_ID of a further message, and the shop's messages and
// decoys have none.
func nameOf(m *remoting.Message) string {
	if parent := m.Properties.Get("TX_PARENT"); parent != "" {
		return parent + " item " + m.Properties.Get(remoting.PropTags)
	}
	if id := m.Properties.Get(propTxID); id != "" {
		return id
	}
	return m.UniqKey()
}

// These queries return a name and the fields of an entry. $1 is the topic, and
// %s the business table.
const (
	kindEntries = `SELECT coalesce(b.id, t.id), b.id IS NOT NULL, t.id IS NOT NULL, coalesce(t.queue, ''), 0
		FROM public.%s b
		FULL JOIN (SELECT id, broker || ':' || queue_id AS queue
			FROM txsvc.transactions WHERE topic = $1 AND state = 'committed') t ON t.id = b.id`

	// The items of an ordered kind have the order of their transactions, and
	// then of their tags.
	itemEntries = `SELECT name, b.name IS NOT NULL, t.name IS NOT NULL, coalesce(t.queue, ''), coalesce(b.seq, 0)
		FROM (SELECT id || ' item ' || tag.n AS name, 2 * p.seq + tag.n AS seq
			FROM public.%s LEFT JOIN txsvc.transactions p USING (id), generate_series(1, 2) AS tag (n)) b
		FULL JOIN (SELECT parent || ' item ' || tag AS name, broker || ':' || queue_id AS queue
			FROM txsvc.transactions WHERE topic = $1) t USING (name)`

	// The rounds have compared these rows with the sessions' own records. A
	// cancelled message must not be visible.
	publishedEntries = `SELECT id, delivery <> 'none', delivery <> 'none', '', 0
		FROM txsvc.transactions WHERE topic = $1`

	// readExternal adds the decisions of the participant.
	externalEntries = `SELECT id, false, state = 'committed', broker || ':' || queue_id, coalesce(seq, 0)
		FROM txsvc.transactions WHERE topic = $1`

	shopEntries = `SELECT coalesce(b.id, o.message_id), b.id IS NOT NULL, coalesce(o.committed, false),
			coalesce(b.queue, ''), 0
		FROM public.faults_shop b FULL JOIN public.message_outcomes o ON o.message_id = b.id WHERE $1 <> ''`
)

// ledgers returns a ledger for each topic of the loads.
func (w *world) ledgers() []ledger {
	list := []ledger{
		w.shopLedger(),
		{External, externalTopic, w.readExternal},
		w.proxiedLedger(),
		w.halvesLedger(),
	}
	for _, topic := range slices.Concat(publishedTopics, quietTopics) {
		list = append(list, sqlLedger(Publish, topic, w.db, publishedEntries))
	}

	for _, k := range kinds {
		table := k.table
		if table == "" {
			table = "orders"
		}
		list = append(list, sqlLedger(k.way, k.topic, w.db, fmt.Sprintf(kindEntries, table)))
		if k.way == Further {
			list = append(list, sqlLedger(Further, k.itemsTopic(), w.db, fmt.Sprintf(itemEntries, table)))
		}
	}

	slices.SortStableFunc(list, func(a, b ledger) int { return slices.Index(ways, a.way) - slices.Index(ways, b.way) })
	return list
}

func (w *world) proxiedLedger() ledger {
	return sqlLedger(Proxied, proxiedTopic, w.proxiedDB, fmt.Sprintf(kindEntries, proxiedKinds[0].table))
}

func (w *world) shopLedger() ledger { return sqlLedger(Producer, shopTopic, w.db, shopEntries) }

func sqlLedger(way Way, topic string, db *pgxpool.Pool, sql string) ledger {
	return ledger{way, topic, func(ctx context.Context) (map[string]entry, error) {
		entries := make(map[string]entry)
		var name string
		var e entry
		err := retry(ctx, settleTimeout, func() error { // the pool may have sessions that a fault has ended
			rows, _ := db.Query(ctx, sql, topic) // ForEachRow returns the error
			_, err := pgx.ForEachRow(rows, []any{&name, &e.committed, &e.recorded, &e.queue, &e.line}, func() error {
				entries[name] = e
				return nil
			})
			return err
		})
		return entries, err
	}}
}

// readExternal compares the service's rows with the participant's file.
func (w *world) readExternal(ctx context.Context) (map[string]entry, error) {
	entries, err := sqlLedger(External, externalTopic, w.db, externalEntries).read(ctx)
	if err != nil {
		return nil, err
	}

	decided, _, err := w.participant.decisions()
	for id, what := range decided {
		e := entries[id]
		e.committed = what == "commit"
		entries[id] = e
	}
	return entries, err
}

//go:build full || long

package rows_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// The prefixes of the two processes that own the tracked rows. The first has
// its watermark at newYear. The second has no entry in txsvc.producers, so all
// its tracked rows count as delivered.
const (
	living = "0A0000010001FFFF0001"
	gone   = "0A0000010001FFFF0002"
)

// listed is a row that the tests insert.
type listed struct {
	id, kind, topic, shardKey, producer string
	tenant                              string // also the beginning of the id
	state                               txn.State
	delivery                            string // value of the column
	created                             time.Time
	abandoned                           bool
	marked                              bool // the store has a delivered mark for the row in memory
}

// known returns the delivery that List should report for the row.
func (r listed) known() txn.Delivery {
	switch {
	case r.marked:
		return txn.DeliveryDelivered
	case r.delivery != "tracked":
		return txn.Delivery(r.delivery)
	case r.producer == living && !r.created.Before(newYear):
		return txn.DeliveryPending
	default:
		return txn.DeliveryDelivered
	}
}

func pick[V any](r *rand.Rand, from ...V) V { return from[r.IntN(len(from))] }

// anyRow returns a random row. Many rows have the same time.
func anyRow(r *rand.Rand, n int) listed {
	row := listed{
		id:       fmt.Sprintf("%08x-%d", r.Uint32(), n),
		kind:     pick(r, "order.create", "order.create", "payment"),
		topic:    pick(r, "orders", "payments"),
		shardKey: pick(r, "acme", "zoë", "x y"),
		producer: pick(r, living, gone),
		state:    txn.StateCommitted,
		created:  newYear.Add(time.Duration(r.IntN(60)-30) * time.Second),
	}
	row.tenant = pick(r, "", "", "acme", "acme-2")
	if row.tenant != "" {
		row.id = row.tenant + "/" + row.id
	}

	switch r.IntN(12) {
	case 0:
		row.state = txn.StateRolledBack
		row.delivery = "none"
	case 1:
		row.state = txn.StateRolledBack
		row.delivery = "none"
		row.abandoned = true
	case 2:
		row.state = txn.StatePrepared
		row.delivery = "none"
	case 3, 4:
		row.delivery = "pending"
		row.marked = r.IntN(3) == 0
	default:
		row.delivery = pick(r, "delivered", "tracked")
	}

	return row
}

// put inserts the rows, and registers the process with the prefix "living",
// with its watermark at newYear.
func put(e *pgtest.Env, rows []listed) {
	e.T.Helper()
	e.Exec(`INSERT INTO txsvc.producers (prefix, passed_before, visible_before, ended_before, ceiling)
		VALUES ($1, $2, $2, $2, $2::timestamptz + interval '1 hour')
		ON CONFLICT DO NOTHING`, living, newYear)

	var ids, kinds, topics, keys, producers, states, deliveries []string
	var tenants []*string
	var created []time.Time
	var abandoned []bool
	for _, r := range rows {
		ids = append(ids, r.id)
		kinds = append(kinds, r.kind)
		topics = append(topics, r.topic)
		keys = append(keys, r.shardKey)
		producers = append(producers, r.producer)
		states = append(states, string(r.state))
		deliveries = append(deliveries, r.delivery)
		created = append(created, r.created)
		abandoned = append(abandoned, r.abandoned)
		tenants = append(tenants, nil)
		if r.tenant != "" && !r.abandoned {
			tenants[len(tenants)-1] = &r.tenant
		}
		if r.marked {
			e.Store.MarkDelivered(r.id, newYear, false)
		}
	}

	invariants.Waive(e.T, "the rows have only the columns that a filter reads",
		"decided_at", "delivered_at", "expires_at", "prepared")
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
		queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, body, result, created_at, decided_at, lease_until, abandoned, tenant)
		SELECT r.id, r.kind, r.state, r.delivery, r.shard_key, r.topic, '', 'broker-a', 0, 'hash', '',
			r.producer || lpad(to_hex(n), 12, '0'), n, n, '{}',
			'{"large": true}', r.created, r.created, CASE WHEN r.delivery = 'pending' THEN r.created END,
			r.abandoned, r.tenant
		FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[],
			$8::timestamptz[], $9::bool[], $10::text[])
			WITH ORDINALITY AS r (id, kind, state, delivery, shard_key, topic, producer, created, abandoned,
				tenant, n)`,
		ids, kinds, states, deliveries, keys, topics, producers, created, abandoned, tenants)
}

// formatItems returns transactions as text.
func formatItems(items []*txn.Transaction) string {
	var b strings.Builder
	for _, t := range items {
		fmt.Fprintln(&b, t.ID, t.Kind, t.State, t.Delivery, t.ShardKey, t.Topic, t.CreatedAt.Format(time.RFC3339Nano),
			t.Abandoned, t.Tenant, t.Result == nil)
	}
	return b.String()
}

// reference returns the expected list, by sorting and filtering all rows in memory.
func reference(rows []listed, f txn.Filter) string {
	rows = slices.Clone(rows)
	slices.SortFunc(rows, func(a, b listed) int {
		if c := b.created.Compare(a.created); c != 0 {
			return c
		}
		return strings.Compare(b.id, a.id)
	})

	is := func(want, got string) bool { return want == "" || want == got }
	among := func(names []string, got string) bool { return len(names) == 0 || slices.Contains(names, got) }

	var items []*txn.Transaction
	for _, r := range rows {
		hasNames := is(f.Kind, r.kind) && is(f.Topic, r.topic) && is(f.ShardKey, r.shardKey)
		hasState := is(string(f.State), string(r.state)) && is(string(f.Delivery), string(r.known()))
		hasTenant := f.Tenant == nil || r.tenant == *f.Tenant
		isAllowed := hasTenant && among(f.Kinds, r.kind) && among(f.Topics, r.topic)
		isAfter := f.CreatedAfter.IsZero() || r.created.After(f.CreatedAfter)
		isBefore := f.CreatedBefore.IsZero() || r.created.Before(f.CreatedBefore)
		matches := hasNames && hasState && isAllowed
		if matches && isAfter && isBefore {
			tenant := r.tenant
			if r.abandoned && f.Tenant == nil {
				tenant = "" // an abandoned row stores no tenant
			}
			items = append(items, &txn.Transaction{
				Tenant:    tenant,
				ID:        r.id,
				Kind:      r.kind,
				State:     r.state,
				Delivery:  r.known(),
				ShardKey:  r.shardKey,
				Topic:     r.topic,
				CreatedAt: r.created,
				Abandoned: r.abandoned,
			})
		}
	}

	return formatItems(items)
}

func anyFilter(r *rand.Rand) txn.Filter {
	moment := func() time.Time {
		return newYear.Add(time.Duration(r.IntN(60)-30)*time.Second + time.Duration(r.IntN(3)-1)*time.Nanosecond)
	}

	var f txn.Filter
	for _, set := range []func(){
		func() { f.Kind = pick(r, "order.create", "payment", "nobody's") },
		func() { f.Topic = pick(r, "orders", "payments") },
		func() { f.ShardKey = pick(r, "acme", "zoë", "x y", "%") },
		func() { f.State = pick(r, txn.StateCommitted, txn.StateRolledBack, txn.StatePrepared) },
		func() { f.Delivery = pick(r, txn.DeliveryNone, txn.DeliveryPending, txn.DeliveryDelivered) },
		func() { f.CreatedAfter = moment() },
		func() { f.CreatedBefore = moment() },
		func() { f.Kinds = pick(r, []string{"payment"}, []string{"payment", "order.create"}, []string{}) },
		func() { f.Tenant = new(pick(r, "", "acme", "acme-2", "nobody")) },
		func() { f.Topics = []string{"orders", "others"} },
	} {
		if r.IntN(4) == 0 {
			set()
		}
	}

	return f
}

// Every list equals the result of a simple and slow implementation, for all
// filters and page sizes, and for any limit on the rows of one walk.
func TestListIsTheReference(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	seed := uint64(time.Now().UnixNano())
	r := rand.New(rand.NewPCG(seed, 0))
	rows := make([]listed, 250)
	for i := range rows {
		rows[i] = anyRow(r, i)
	}
	put(e, rows)

	other := make([]listed, len(rows)) // the rows as another process sees them: without the delivered marks in memory
	for i, row := range rows {
		row.marked = false
		other[i] = row
	}
	replica := e.NewReplicaStore()

	for range 80 {
		f := anyFilter(r)
		walk := pick(r, 7, 50, 20_000, 20_000)
		limit := func() int { return pick(r, 1, 7, 50, 50, 200) }
		e.Store.WalkRows(walk)
		replica.WalkRows(walk)

		if got, _ := pages(t, e.Store, f, limit); formatItems(got) != reference(rows, f) {
			t.Fatalf("seed %d, %+v, %d rows in a look: got\n%swant\n%s",
				seed, f, walk, formatItems(got), reference(rows, f))
		}
		if got, _ := pages(t, replica, f, limit); formatItems(got) != reference(other, f) {
			t.Fatalf("seed %d, %+v, %d rows in a look, another replica: got\n%swant\n%s",
				seed, f, walk, formatItems(got), reference(other, f))
		}
	}
}

// While others insert rows, the list has each older row exactly once, and in order.
func TestListWhileRowsCome(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	r := rand.New(rand.NewPCG(1, 2))
	var rows []listed
	for i := range 500 {
		rows = append(rows, anyRow(r, i))
	}
	put(e, rows)

	ctx, stop := context.WithCancel(t.Context())
	var writers errgroup.Group
	for w := range 2 {
		writers.Go(func() error {
			for n := 0; n < 1000 && ctx.Err() == nil; n++ { // some are newer than all others, and some come late
				_, err := e.Side.Exec(context.WithoutCancel(ctx),
					`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag,
						broker, queue_id, selector, reason,
						uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
					VALUES ($1, 'order.create', 'committed', 'delivered', 'new', 'orders', '', 'broker-a',
						0, '', '', '', 0, 0, $2, now())`,
					fmt.Sprintf("new-%d-%d", w, n),
					newYear.Add(time.Duration(n%120-60)*time.Second+time.Duration(n)*time.Microsecond))
				if err != nil {
					return err
				}
			}
			return nil
		})
	}

	for range 10 {
		got, _ := pages(t, e.Store, txn.Filter{}, fixed(50))
		seen := make(map[string]bool)
		old := got[:0:0]
		for i, item := range got {
			if seen[item.ID] {
				t.Fatalf("%s is twice in the list", item.ID)
			}
			seen[item.ID] = true
			if item.ShardKey != "new" {
				old = append(old, item)
			}
			if i > 0 && item.CreatedAt.After(got[i-1].CreatedAt) {
				t.Fatalf("%s is behind an older one", item.ID)
			}
		}
		if formatItems(old) != reference(rows, txn.Filter{}) {
			t.Fatalf("got\n%swant\n%s", formatItems(old), reference(rows, txn.Filter{}))
		}
	}

	stop()
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
}

// No list reads the whole table, unless the table is small.
func TestListReadsNoWholeTable(t *testing.T) {
	t.Parallel()
	invariants.Waive(t, "the rows only make the table large", "delivered_at")
	e := pgtest.New(t)
	put(e, nil)
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
		queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, body, created_at, decided_at, lease_until)
		SELECT md5(n::text), CASE WHEN n % 1000 = 0 THEN 'payment' ELSE 'order.create' END,
			CASE WHEN n % 1000 = 7 THEN 'rolled_back' ELSE 'committed' END,
			CASE WHEN n % 1000 = 7 THEN 'none'
				WHEN n % 1000 = 8 THEN 'pending'
				WHEN n % 2 = 0 THEN 'delivered'
				ELSE 'tracked' END,
			'key-' || n % 10000, 'orders', '', 'broker-a', 0, 'hash', 'fnv1a64(shard_key) mod 8 = 3',
			$1 || lpad(n::text, 12, '0'), n, n, convert_to(repeat('x', 100), 'UTF8'),
			$2::timestamptz - (60000 - n) * interval '1 s', now(),
			CASE WHEN n % 1000 = 8 THEN timestamptz 'infinity' END
		FROM generate_series(1, 60000) AS n`, living, newYear)
	e.Exec(`ANALYZE txsvc.transactions`)

	// txsvc.producers has not been analyzed.
	if plan, err := e.Store.PlanPending(t.Context()); err != nil || strings.Contains(plan, "Seq Scan on transactions") {
		t.Errorf("count of what is pending: got the plan\n%s, %v", plan, err)
	}

	for name, f := range map[string]txn.Filter{
		"none":               {},
		"kind":               {Kind: "payment"},
		"topic":              {Topic: "nobody's"},
		"shard key":          {ShardKey: "key-77"},
		"committed":          {State: txn.StateCommitted},
		"rolled back":        {State: txn.StateRolledBack},
		"prepared":           {State: txn.StatePrepared},
		"nothing to deliver": {Delivery: txn.DeliveryNone},
		"pending":            {Delivery: txn.DeliveryPending},
		"delivered":          {Delivery: txn.DeliveryDelivered},
		"after":              {CreatedAfter: newYear.Add(-40_000 * time.Second)},
		"before":             {CreatedBefore: newYear.Add(-50_000 * time.Second)},
		"some": {
			Kind:         "order.create",
			State:        txn.StateCommitted,
			Delivery:     txn.DeliveryPending,
			CreatedAfter: newYear.Add(-time.Hour),
		},
		"all": {
			Kind:          "order.create",
			Topic:         "orders",
			ShardKey:      "key-8",
			State:         txn.StateCommitted,
			Delivery:      txn.DeliveryDelivered,
			CreatedAfter:  newYear.Add(-20 * time.Hour),
			CreatedBefore: newYear,
			Tenant:        new(""),
			Kinds:         []string{"order.create"},
			Topics:        []string{"orders"},
		},
	} {
		for _, after := range []*txn.Position{nil, {CreatedAt: newYear.Add(-5000 * time.Second), ID: "x"}} {
			plan, err := e.Store.Plan(t.Context(), f, 50, after)
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(plan, "Seq Scan on transactions") ||
				strings.Contains(plan, "Bitmap") && f.Delivery != txn.DeliveryPending {
				t.Errorf("%s: got the plan\n%s", name, plan)
			}
		}
	}
}

package migrations_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// storeAt returns a database that has the schema, and has run the statements.
func storeAt(t *testing.T, schema int64, statements string) (url string) {
	t.Helper()

	url = stacktest.NewDatabase(t)
	if err := migrations.UpTo(t.Context(), url, migrations.Core, schema); err != nil {
		t.Fatal(err)
	}
	execSQL(t, url, statements)

	return url
}

func assertEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("%s (-got +want):\n%s", what, diff)
	}
}

func minute(n int) time.Time { return time.Date(2026, 5, 1, 12, n, 0, 0, time.UTC) }

// insertLoss takes the column cuts.
const insertLoss = `INSERT INTO txsvc.losses (broker, noticed_at, state, first_at, last_at, missing, without_body,
		empty_store, groups, rewound, cuts)
	VALUES ('a', now(), 'groups_ahead', now(), now(), 1, 0, false,
		'[{"Group": "billing", "Topic": "orders", "Queue": {"Broker": "a", "ID": 3}, "Offset": 90, "Cut": 60,
			"Reason": "denied", "Command": "mqadmin"}]',
		'[{"Group": "audit", "Offset": 80, "Cut": 50}, {"Group": "mail", "Offset": 70, "Cut": 40}]', '[%s]');`

func TestStoredLossIsConverted(t *testing.T) {
	t.Parallel()
	const (
		queue = `"Topic": "orders", "Queue": {"Broker": "a", "ID": 3}, "Offset": 60, "Time": "2026-05-01T12:00:00Z",
			"Refilled": true, "Checked": ["audit"]`
		group = `"Group": "billing", "Cut": 60, "Target": 55, "Run": "second", "Consumers": ["c1"], "Hidden": true,
			"LoweredAt": "2026-05-01T12:02:00Z", "PassedAt": "2026-05-01T12:03:00Z", "PassedTo": 70, "Refusal": "denied"`
		disturbed = `"DisturbedAt": "2026-05-01T12:01:00Z", `
	)

	var storedGroups []string
	var groups []txn.WatchedGroup
	for _, tc := range []struct {
		flags      string
		state      txn.GroupState
		resetsLeft int
	}{
		{`"JoinedAt": "2026-05-01T12:01:00Z", "ResetsLeft": 1`, txn.GroupAtRisk, 1},
		{disturbed + `"Settled": false, "ResetsLeft": 2, "ResetTaken": true`, txn.GroupAtRisk, 2},
		{disturbed + `"Settled": false, "ResetsLeft": 5, "ResetTaken": false, "Pinned": true`, txn.GroupPinned, 5},
		{disturbed + `"Settled": false, "ResetsLeft": 0, "ResetTaken": false, "Pinned": false`, txn.GroupMoved, 0},
		{disturbed + `"Settled": false, "ResetsLeft": 0, "ResetTaken": true`, txn.GroupResetTaken, 0},
		{disturbed + `"Settled": true, "ResetsLeft": 0, "ResetTaken": true`, txn.GroupStable, 0},
	} {
		storedGroups = append(storedGroups, `{`+group+`, `+tc.flags+`}`)
		groups = append(groups, txn.WatchedGroup{
			Group: "billing", State: tc.state, TruncationOffset: 60, Target: 55, Incarnation: "second",
			Consumers: []string{"c1"}, Hidden: true, Refusal: "denied", ResetsLeft: tc.resetsLeft,
			QuietSince: minute(1), LoweredAt: minute(2), PassedAt: minute(3), PassedTo: 70,
		})
	}

	var stored []string
	var want []txn.Truncation
	for _, tc := range []struct {
		flags   string
		state   txn.TruncationState
		watched []txn.WatchedGroup
	}{
		{`"Closed": false, "Resets": null`, txn.TruncationReleased, nil},
		{`"Held": true, "Unproven": false, "Suspected": true, "Watched": null`, txn.TruncationSuspected, nil},
		{`"Held": false, "Unproven": true, "Suspected": false, "Watched": []`, txn.TruncationUnproven, nil},
		{`"Held": false, "Unproven": false, "Suspected": false`, txn.TruncationReleased, nil},
		{`"Held": true, "Unproven": false, "Watched": [` + strings.Join(storedGroups, ",") + `]`, txn.TruncationHeld, groups},
	} {
		stored = append(stored, `{`+queue+`, `+tc.flags+`}`)
		want = append(want, txn.Truncation{
			Topic: "orders", Queue: txn.Queue{Broker: "a", ID: 3}, Offset: 60, Time: minute(0),
			State: tc.state, Refilled: true, Done: []string{"audit"}, Watched: tc.watched,
		})
	}

	e := pgtest.NewAt(t, storeAt(t, lastReleasedSchema, fmt.Sprintf(insertLoss, strings.Join(stored, ","))))

	// Without the list of migrations, Up runs the conversion again.
	for range 2 {
		losses, err := e.Store.OpenLosses(t.Context())
		if err != nil || len(losses) != 1 {
			t.Fatalf("got %d losses, %v, want 1", len(losses), err)
		}

		assertEqual(t, "truncations", losses[0].Truncations, want)
		assertEqual(t, "groups ahead", losses[0].Groups, []txn.GroupAhead{{
			Group: "billing", Topic: "orders", Queue: txn.Queue{Broker: "a", ID: 3}, Offset: 90, TruncationOffset: 60,
			Reason: "denied", Command: "mqadmin",
		}})
		assertEqual(t, "rewound groups", losses[0].Rewound, []txn.GroupAhead{
			{Group: "audit", Offset: 80, TruncationOffset: 50}, {Group: "mail", Offset: 70, TruncationOffset: 40},
		})

		e.Exec(`TRUNCATE txsvc.migrations_core`)
		up(t, e.URL, migrations.Core)
	}
}

// declareOld declares the ordered topic "orders" in a schema from 101 to 144.
const declareOld = `INSERT INTO txsvc.topics (name, ordered, selector, line_seed) VALUES ('orders', true, 'hash', 0);
	INSERT INTO txsvc.senders (topic) VALUES ('orders');`

// takeAll returns the waiting messages of the topic "orders".
func takeAll(e *pgtest.Env) []txn.Publication {
	e.T.Helper()

	taken, err := e.Store.TakePublished(e.T.Context(), []string{"orders"}, 100, func(all []txn.Publication) {
		for i := range all {
			all[i].Route.Queue = txn.Queue{Broker: "a"}
		}
	})
	if err != nil {
		e.T.Fatal(err)
	}
	if len(taken.ByTopic) == 0 {
		return nil
	}

	return taken.ByTopic[0]
}

func idsOf(messages []txn.Publication) (ids []string) {
	for _, p := range messages {
		ids = append(ids, p.Message.TxID)
	}
	return ids
}

// A replica has died during a batch. Its message may be visible, so it is adopted
// with its queue, and is not sent like a new one.
func TestBatchInFlightIsKept(t *testing.T) {
	t.Parallel()
	e := pgtest.NewAt(t, storeAt(t, 116, declareOld+`
		SELECT txsvc.publish('orders', id, 'x', id => id) FROM unnest('{in-flight,waiting}'::text[]) AS id;
		UPDATE txsvc.senders SET sender = 'dead', until = now() - interval '1 minute', routes = '{1}',
			places = ARRAY(SELECT n FROM txsvc.published WHERE id = 'in-flight'),
			brokers = '{b}', queues = '{3}', selectors = '{hash}', reasons = '{why}'`))

	assertEqual(t, "messages before the adoption", idsOf(takeAll(e)), nil)

	if n, err := e.Store.AdoptPublished(t.Context()); err != nil || n != 1 {
		t.Fatalf("got %d adopted messages, %v, want 1", n, err)
	}
	assertEqual(t, "the queue of the adopted message", e.Find("in-flight").Route.Queue, txn.Queue{Broker: "b", ID: 3})
	assertEqual(t, "messages after the adoption", idsOf(takeAll(e)), []string{"waiting"})
}

// park takes a reason and an id, and parks that published message without a queue.
const park = `WITH gone AS (DELETE FROM txsvc.published WHERE id = '%[2]s' RETURNING *)
	UPDATE txsvc.transactions t SET lease_until = 'infinity', last_error = '%[1]s', ordered = true, line = gone.n,
		body = gone.body, parent = gone.parent, traceparent = gone.traceparent, selector_arg = gone.selector_arg
	FROM gone WHERE t.id = gone.id;`

// Messages that were parked for want of a queue wait again, before the later
// messages of their key. A message that its selector has refused stays parked.
func TestParkedWithoutQueueWaitsAgain(t *testing.T) {
	t.Parallel()
	const noQueue = "the selector chooses no queue: topic does not exist"
	e := pgtest.NewAt(t, storeAt(t, 101, declareOld+`
		SELECT txsvc.publish('orders', 'k', id, id => id) FROM unnest('{first,second,third}'::text[]) AS id;
		SELECT txsvc.publish('orders', 'other', 'x', id => 'refused');`+
		fmt.Sprintf(park, noQueue, "second")+fmt.Sprintf(park, noQueue, "first")+
		fmt.Sprintf(park, "the selector refuses the message", "refused")))

	var bodies []string
	for _, p := range takeAll(e) {
		bodies = append(bodies, string(p.Message.Body))
	}

	assertEqual(t, "bodies", bodies, []string{"first", "second", "third"})
	assertEqual(t, "first is parked", e.Find("first").Parked, false)
	assertEqual(t, "refused is parked", e.Find("refused").Parked, true)
}

// The migration takes only the values that no message can carry, or that the
// service cannot read, also from a parked message that is redelivered later.
func TestOversizedValuesAreRemoved(t *testing.T) {
	t.Parallel()
	const numbers = `('[' || repeat('1e131071,', 9000) || '1]')::jsonb`
	url := storeAt(t, 101, declareOld+`
		SELECT txsvc.publish('orders', id, 'x', id => id)
		FROM unnest('{parked,good,separators,long,compressed,deep}'::text[]) AS id;
		UPDATE txsvc.published p SET parent = m.parent, traceparent = trace, selector_arg = arg
		FROM (VALUES
			('parked', chr(1), chr(2), `+numbers+`),
			('good', 'order-1', '00-1-2-01', to_jsonb(repeat('v', 100000))),
			('separators', 'a' || chr(1), 'a' || chr(2), `+numbers+`),
			('long', repeat('p', 40000), repeat('0', 256), to_jsonb(repeat('v', 5000000))),
			('compressed', '', '', ('[' || repeat('1e131071,', 500) || '1]')::jsonb),
			('deep', '', '', (repeat('[', 5000) || repeat(']', 5000))::jsonb)) AS m (id, parent, trace, arg)
		WHERE p.id = m.id;`+
		fmt.Sprintf(park, "the selector refuses the message", "parked"))
	up(t, url+"&max_stack_depth=200kB", migrations.Core)
	e := pgtest.NewAt(t, url)

	if _, err := e.Store.Redeliver(t.Context(), "parked", ""); err != nil {
		t.Fatal(err)
	}
	got := make(map[string][3]string)
	for _, p := range takeAll(e) {
		got[p.Message.TxID] = [3]string{p.Message.Parent, p.Message.Traceparent, fmt.Sprintf("%.40s", p.SelectorArg)}
	}

	removed := [3]string{"", "", `{"removed_because_too_large": true}`}
	assertEqual(t, "parent, trace context and selector_arg", got, map[string][3]string{
		"good":   {"order-1", "00-1-2-01", `"` + strings.Repeat("v", 39)},
		"parked": removed, "separators": removed, "long": removed, "compressed": removed, "deep": removed,
	})
}

// insertTracked gives the process with the prefix of zeros a watermark without
// passed_before, and a row on each side of it. The other process has no watermark.
const insertTracked = `INSERT INTO txsvc.producers (prefix, format, seen_at, visible_before, settled_before, ceiling)
	VALUES (repeat('0', 20), 2, now() - interval '1 hour', now() - interval '2 hours', now() - interval '2 hours', now()),
		(repeat('1', 20), 1, now() - interval '1 minute', NULL, NULL, NULL);
	INSERT INTO txsvc.transactions (id, kind, state, delivery, request_hash, topic, shard_key, tag, broker, queue_id,
		selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at)
	SELECT id, 'orders', 'committed', 'tracked', '\x01', 'orders', 'k', '', 'a', 0, '', '', repeat('0', 31) || hours,
		1, 1, 'x', at, at
	FROM (VALUES ('passed', 3), ('left', 1)) AS t (id, hours), LATERAL (SELECT now() - hours * interval '1 hour') AS a (at);`

func TestProducersGetWatermarks(t *testing.T) {
	t.Parallel()
	e := pgtest.NewAt(t, storeAt(t, lastReleasedSchema, insertTracked))

	assertEqual(t, "the row before the watermark", e.Find("passed").Delivery, txn.DeliveryDelivered)
	assertEqual(t, "the row after the watermark", e.Find("left").Delivery, txn.DeliveryPending)
	assertEqual(t, "pending in txsvc.current", e.Count(`txsvc.current WHERE delivery = 'pending'`), 1)
	assertEqual(t, "rows of txsvc.unsent", e.Count(`txsvc.unsent`), 1)

	if n, err := e.Store.Adopt(t.Context()); err != nil || n != 1 {
		t.Errorf("got %d adopted rows, %v, want 1", n, err)
	}
	if own, err := e.Store.OwnHalf(t.Context(), "unknown", strings.Repeat("1", 32)); err != nil || !own {
		t.Errorf("the half message of the process without a watermark: got own %t, %v, want true", own, err)
	}

	// The stored process keeps nobody from tracking rows.
	e.Store.StartTracking(t)
	e.Store.CommitTracked(t, "new")
	assertEqual(t, "new tracked rows", e.Count(`txsvc.transactions WHERE id = 'new' AND delivery = 'tracked'`), 1)
}

const insertPrepared = `INSERT INTO txsvc.prepared (id, kind, prepared_at, expires_at, due_at, answer)
	SELECT id, 'external', at, at + expires::interval, at + due::interval, answer
	FROM (SELECT now() - interval '1 day') AS a (at), (VALUES
		('chosen', '2h', '2h', NULL),
		('default', '12h', '12h', NULL),
		('not asked yet', '2h', '30s', NULL),
		('silent', '2h', '2h', 'the participant did not answer in time')) AS v (id, expires, due, answer);
	INSERT INTO txsvc.transactions (id, kind, state, delivery, request_hash, topic, shard_key, tag, broker, queue_id,
		selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, expires_at)
	SELECT id, kind, 'prepared', 'none', '\x01', 'orders', 'k', '', 'a', 0, '', '', id, 1, 1, 'x', prepared_at, expires_at
	FROM txsvc.prepared;`

// A prepared transaction is rolled back without an answer only if somebody has
// chosen its expiry.
func TestPreparedGetRules(t *testing.T) {
	t.Parallel()
	e := pgtest.NewAt(t, storeAt(t, lastReleasedSchema, insertPrepared))

	claimed, err := e.Store.ClaimPrepared(t.Context(), "external", 10)
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]txn.ExpiryRule)
	for _, p := range claimed {
		got[p.ID] = p.ExpiryRule
	}

	assertEqual(t, "rules", got, map[string]txn.ExpiryRule{
		"chosen":        txn.ExpiresAlways,
		"default":       txn.ExpiresIfUnknown,
		"not asked yet": txn.ExpiresIfUnknown,
		"silent":        txn.ExpiresIfUnknown,
	})
}

// A logical subscriber gets the converted rows from its publisher. A row of its
// own would halt the subscription.
func TestSubscriberConvertsNoRows(t *testing.T) {
	t.Parallel()
	url := storeAt(t, lastReleasedSchema, declareOld+insertTracked+insertPrepared+
		fmt.Sprintf(insertLoss, `{"Topic": "orders", "Held": true}`)+`
		SELECT txsvc.publish('orders', 'k', 'x', id => id) FROM unnest('{parked,waiting}'::text[]) AS id;
		UPDATE txsvc.published SET traceparent = chr(2);`+
		fmt.Sprintf(park, "the selector chooses no queue: topic does not exist", "parked")+`

		CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'wrote %', TG_TABLE_NAME; END $$;
		DO $$
		DECLARE
			name regclass;
		BEGIN
			FOR name IN SELECT oid FROM pg_class
					WHERE relnamespace = 'txsvc'::regnamespace AND relkind = 'r' AND relname <> 'migrations_core' LOOP
				INSERT INTO pg_subscription_rel VALUES (0, name, 'r');
				EXECUTE format('CREATE TRIGGER refuse BEFORE INSERT OR UPDATE OR DELETE ON %s
					FOR EACH ROW EXECUTE FUNCTION public.refuse()', name);
			END LOOP;
		END $$`)

	up(t, url, migrations.Core)

	assertEqual(t, "migrations", applied(t, url, migrations.Core), "core: all")
}

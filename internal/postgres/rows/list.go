package rows

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// maxWalkRows and maxWalkTime bound the rows read and the time spent for one
	// page. The next page continues where the search stopped.
	maxWalkRows = 20_000
	maxWalkTime = time.Second
	// maxPageMessages ends a page early, after the transaction with which it
	// reaches this many further messages.
	maxPageMessages = 2000
)

// A list is a walk down the index on created_at, newest first, which tests each
// row against the filter. A rare filter could read millions of rows, so the
// walk ends after a number of rows, or after a time. It returns the row where
// it ended, even if that row does not match. The walk only reads the rows that
// the page needs, because each step of the query passes rows on one by one.
//
// %s is one of the queries below, and gives the rows to walk through. The
// column matches is the condition for a txn.Filter. An abandoned row has no
// tenant, because the broker only knows the full id, so the id's prefix is
// compared instead. @visible has the ids of messages that this process knows to
// be visible although their rows do not say so yet. The result has the columns
// of selectRow, but leaves out or shortens the long ones, to bound the size of a
// page.
const list = `WITH walk AS (
		SELECT t.id, t.created_at, row_number() OVER (ORDER BY t.created_at DESC, t.id DESC) AS n,
			(@kind::text IS NULL OR t.kind = @kind) AND (@topic::text IS NULL OR t.topic = @topic)
			AND (@shard_key::text IS NULL OR t.shard_key = @shard_key) AND (@state::text IS NULL OR t.state = @state)
			AND (@tenant::text IS NULL
				OR CASE WHEN t.tenant IS NOT NULL OR NOT t.abandoned THEN coalesce(t.tenant, '') = @tenant
				WHEN @tenant = '' THEN strpos(t.id, '/') = 0 ELSE starts_with(t.id, @tenant || '/') END)
			AND (@key::text IS NULL OR (@key = ANY (t.keys)) IS TRUE)
			AND (@kinds::text[] IS NULL OR t.kind = ANY (@kinds))
			AND (@topics::text[] IS NULL OR t.topic = ANY (@topics))
			AND (@parked::bool IS NULL OR (t.delivery = 'pending' AND t.lease_until = 'infinity') IS TRUE = @parked)
			AND (@scheduled::bool IS NULL OR (t.delivery = 'scheduled') = @scheduled)
			AND (@delivery::text IS NULL
				OR CASE WHEN t.delivery IN ('pending', 'tracked') AND t.id = ANY (@visible) THEN 'delivered'
				WHEN t.delivery <> 'tracked' THEN t.delivery
				WHEN NOT EXISTS (SELECT FROM txsvc.producers p
					WHERE p.prefix = left(t.uniq_key, 20) AND t.created_at >= p.visible_before
						AND (t.created_at >= coalesce(p.passed_before, p.visible_before)
							OR t.created_at = ANY (p.exceptions)))
					THEN 'delivered'
				ELSE 'pending' END = @delivery) AS matches
		FROM (%s) AS t
		WHERE t.created_at > @after AND t.created_at < @before
			AND (@id::text IS NULL OR t.created_at <= @at AND (t.created_at, t.id) < (@at, @id))
		ORDER BY t.created_at DESC, t.id DESC LIMIT @rows),
	found AS MATERIALIZED (
		SELECT id, created_at, matches, n = @rows AS last,
			(SELECT count(*) FROM txsvc.transactions WHERE parent = walk.id COLLATE "default")
				+ (SELECT count(*) FROM txsvc.published WHERE parent = walk.id COLLATE "default") AS messages
		FROM walk WHERE matches OR n = @rows OR clock_timestamp() > statement_timestamp() + @within::interval
		LIMIT @limit)
	SELECT t.id, coalesce(t.tenant, ''), t.kind, t.state,
		CASE WHEN t.delivery <> 'tracked' THEN t.delivery
			WHEN NOT EXISTS (SELECT FROM txsvc.producers p
				WHERE p.prefix = left(t.uniq_key, 20) AND t.created_at >= p.visible_before
					AND (t.created_at >= coalesce(p.passed_before, p.visible_before)
						OR t.created_at = ANY (p.exceptions)))
				THEN 'delivered'
			ELSE 'pending' END,
		CASE WHEN t.delivery = 'tracked' THEN coalesce(
			(SELECT v.times FROM txsvc.visible v
				WHERE v.producer = left(t.uniq_key, 20) || '+' AND v.before = t.created_at),
			(SELECT v.times FROM txsvc.visible v
				WHERE v.producer = left(t.uniq_key, 20) AND v.before > t.created_at
				ORDER BY v.before LIMIT 1)) END,
		t.abandoned, t.shard_key, t.topic, t.tag, NULL::text[], NULL::jsonb, t.broker, t.queue_id, t.selector,
		t.reason, t.uniq_key, NULL::json, 0,
		CASE WHEN octet_length(t.rejection::text) <= 4000 THEN t.rejection::jsonb
			ELSE jsonb_set(t.rejection::jsonb, '{message}', to_jsonb(left(t.rejection->>'message', 1000) || '…')) END,
		left(coalesce(CASE t.state
			WHEN 'prepared' THEN (SELECT a.answer FROM txsvc.prepared a WHERE a.id = t.id)
			ELSE t.last_error END, ''), 1000),
		t.created_at, t.decided_at, t.delivered_at, t.expires_at, t.ordered,
		coalesce(t.lease_until = 'infinity', false),
		coalesce(t.fingerprint, t.request_hash), txsvc.further_of(t.id), coalesce(t.requested_at, t.deliver_at),
		(SELECT txsvc.may_be_lost()),
		page.matches, page.last OR page.so_far >= @messages
	FROM (SELECT *, sum(messages) OVER (ORDER BY created_at DESC, id DESC) AS so_far FROM found) AS page
	JOIN txsvc.transactions t ON t.id = page.id
	WHERE page.so_far - page.messages < @messages
	ORDER BY page.created_at DESC, page.id DESC`

const (
	allRows = `SELECT * FROM txsvc.transactions`

	// uncommittedRows have their own index.
	uncommittedRows = `SELECT * FROM txsvc.transactions WHERE state <> 'committed'`

	// scheduledRows come from the index transactions_withheld.
	scheduledRows = `SELECT * FROM txsvc.transactions WHERE delivery = 'scheduled' AND state = 'committed'`

	// rowsWithoutMessage are the uncommitted rows, and those whose messages
	// were cancelled.
	rowsWithoutMessage = `SELECT *
		FROM ((SELECT * FROM txsvc.transactions WHERE state <> 'committed' ORDER BY created_at DESC)
		UNION ALL
		(SELECT * FROM txsvc.transactions
			WHERE delivery = 'none' AND state = 'committed'
			ORDER BY created_at DESC)) AS t`

	// pendingRows are all rows that may be pending; see countPending. There are
	// usually few.
	pendingRows = `SELECT t.id, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.uniq_key, t.created_at,
			t.tenant, t.abandoned, t.lease_until, t.keys
		FROM txsvc.transactions t WHERE t.delivery = 'pending'
		UNION ALL
		SELECT t.* FROM txsvc.producers p, LATERAL (
			SELECT t.id, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.uniq_key, t.created_at,
				t.tenant, t.abandoned, t.lease_until, t.keys
			FROM txsvc.transactions t WHERE t.created_at >= p.visible_before
				AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))
				AND t.created_at < p.ceiling AND left(t.uniq_key, 20) = p.prefix
				AND t.delivery = 'tracked' OFFSET 0) AS t
		WHERE p.visible_before < p.ceiling`

	// parkedRows come from the index on due rows; see countParked. OFFSET 0
	// keeps PostgreSQL from walking the index on created_at instead.
	parkedRows = `SELECT t.id, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.uniq_key, t.created_at,
			t.tenant, t.abandoned, t.lease_until, t.keys
		FROM txsvc.transactions t
		WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}')
			AND t.outbox = ANY ('{f,t}') AND t.lease_until = 'infinity' OFFSET 0`

	// manyPending returns whether there are so many pending rows that a walk
	// through all rows is better.
	manyPending = `SELECT count(*) > $1 / 2
		FROM (SELECT FROM txsvc.transactions WHERE delivery = 'pending' LIMIT $1) AS p`
)

// List returns a page of transactions; see txn.RecordStore.
func (s *Table) List(ctx context.Context, f txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	if f.ByTime {
		return s.listByTime(ctx, f, limit, after)
	}
	if f.OnlyScheduled() && f.Delivery == txn.DeliveryPending {
		f.Delivery = txn.DeliveryScheduled
	}

	// Read these first, because a message that is sent meanwhile moves to the rows.
	waiting, err := s.listWaiting(ctx, f, limit, after)
	if err != nil {
		return txn.Page{}, err
	}

	page, err := s.listRows(ctx, f, limit, after)
	if err != nil {
		return txn.Page{}, err
	}

	page = merge(page, waiting, limit)
	if err := s.findBlockers(ctx, page.Items...); err != nil {
		return txn.Page{}, err
	}

	return page, nil
}

// listRows returns a page of txsvc.transactions.
func (s *Table) listRows(ctx context.Context, f txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
	known := s.marks.all() // read before the rows, because a mark may be written and dropped from memory meanwhile
	text, args, err := s.pageQuery(ctx, f, limit, after)
	if err != nil {
		return txn.Page{}, err
	}
	if f.Delivery != "" {
		args["visible"] = slices.AppendSeq([]string{}, maps.Keys(known))
	}

	keep := func(t *txn.Transaction) bool {
		if t.Abandoned && f.Tenant != nil {
			t.Tenant = *f.Tenant
		}
		mark{known[t.ID]}.overlay(t)
		s.marks.lookup(t.ID).overlay(t)
		return f.Delivery == "" || t.Delivery == f.Delivery
	}

	var page txn.Page
	var doubtful []int
	// Statistics may be from a time when most rows were pending.
	err = s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		rows, err := tx.Query(ctx, text, postgres.Planned, args)
		if err == nil {
			page, doubtful, err = readPage(rows, limit, keep)
		}
		return err
	})
	if err != nil {
		return txn.Page{}, fmt.Errorf("listing transactions: %w", err)
	}

	if len(doubtful) > 0 {
		s.confirm(ctx, page.Items, doubtful...)
	}

	return page, nil
}

// pageQuery returns the query for a page.
func (s *Table) pageQuery(
	ctx context.Context, f txn.Filter, limit int, after *txn.Position,
) (string, pgx.NamedArgs, error) {
	walk, err := s.chooseWalk(ctx, f)

	args := filterArgs(f)
	args["rows"] = s.walkRows
	args["within"] = s.walkTimeout
	args["limit"] = limit + 1
	args["messages"] = maxPageMessages
	setPosition(args, after)

	return fmt.Sprintf(list, walk), args, err
}

// setPosition adds the arguments for the position after which a page begins.
// after is nil for the first page.
func setPosition(args pgx.NamedArgs, after *txn.Position) {
	if after == nil {
		args["at"] = nil
		args["id"] = nil
		return
	}

	args["at"] = after.CreatedAt
	args["id"] = after.ID
}

// chooseWalk returns the query for the rows that are cheapest to walk through with a
// filter.
func (s *Table) chooseWalk(ctx context.Context, f txn.Filter) (string, error) {
	switch {
	case f.Parked != nil && *f.Parked:
		return parkedRows, nil
	case f.OnlyScheduled():
		return scheduledRows, nil
	case f.State == txn.StateRolledBack || f.State == txn.StatePrepared:
		return uncommittedRows, nil
	case f.Delivery == txn.DeliveryNone:
		return rowsWithoutMessage, nil
	case f.Delivery == txn.DeliveryPending:
		var many bool
		if err := s.db.Pool().QueryRow(ctx, manyPending, postgres.Planned, s.walkRows).Scan(&many); err != nil {
			return "", fmt.Errorf("counting pending deliveries: %w", err)
		}
		if !many {
			return pendingRows, nil
		}
	}

	return allRows, nil
}

// filterArgs returns the arguments that stand for a filter in a query.
func filterArgs(f txn.Filter) pgx.NamedArgs {
	after := f.CreatedAfter
	before := f.CreatedBefore
	if before.IsZero() {
		before = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if rounded := before.Truncate(time.Microsecond); rounded.Before(before) {
		before = rounded.Add(time.Microsecond) // the database only stores microseconds, and cuts off the rest
	}

	return pgx.NamedArgs{
		"kind":      orNull(f.Kind),
		"topic":     orNull(f.Topic),
		"shard_key": orNull(f.ShardKey),
		"key":       orNull(f.Key),
		"state":     orNull(string(f.State)),
		"delivery":  orNull(string(f.Delivery)),
		"parked":    f.Parked,
		"after":     after,
		"before":    before,
		"tenant":    f.Tenant,
		"kinds":     orAll(f.Kinds),
		"topics":    orAll(f.Topics),
		"visible":   []string{},
		"scheduled": f.Scheduled,
	}
}

// orAll turns an empty list into NULL, which the filter treats as "match all".
func orAll(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return names
}

// readPage reads the result of list. keep completes a transaction, and reports
// whether it still belongs to the page. doubtful has the indexes of items that
// a crash may still undo.
func readPage(rows pgx.Rows, limit int, keep func(*txn.Transaction) bool) (page txn.Page, doubtful []int, err error) {
	defer rows.Close()

	n := 0
	last := false
	more := false
	var end txn.Position // the last row that the walk looked at
	for rows.Next() {
		if len(page.Items) == limit {
			more = true
			break
		}

		var matches bool
		t, doubt, err := scanRow(rows, &matches, &last)
		if err != nil {
			return txn.Page{}, nil, err
		}
		n++
		end = txn.Position{CreatedAt: t.CreatedAt, ID: t.ID}

		if !matches || !keep(t) {
			continue
		}
		page.Items = append(page.Items, t)
		if doubt && t.Delivery != txn.DeliveryDelivered {
			doubtful = append(doubtful, len(page.Items)-1)
		}
	}
	rows.Close()

	if more || last || n > limit { // LIMIT is one more than the page
		page.Next = &end
	}

	return page, doubtful, rows.Err()
}

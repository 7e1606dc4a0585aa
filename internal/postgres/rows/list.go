package rows

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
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

// The statements for a page differ in the rows that they walk through.
var (
	listAll            = statements.Get("listAll")
	listUncommitted    = statements.Get("listUncommitted")
	listScheduled      = statements.Get("listScheduled")
	listWithoutMessage = statements.Get("listWithoutMessage")
	listPending        = statements.Get("listPending")
	listParked         = statements.Get("listParked")
)

// manyPending returns whether there are so many pending rows that a walk through
// all rows is better.
const manyPending = `SELECT count(*) > $1 / 2
	FROM (SELECT FROM txsvc.transactions WHERE delivery = 'pending' LIMIT $1) AS p`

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

	var page rowPage
	batch := &pgx.Batch{}
	batch.Queue(postgres.IndexPlans) // statistics may be from a time when most rows were pending
	batch.Queue(text, args).Query(func(rows pgx.Rows) (err error) {
		page, err = readPage(rows, limit, keep)
		return err
	})
	if err := s.db.BatchUnconfirmed(ctx, batch); err != nil {
		return txn.Page{}, fmt.Errorf("listing transactions: %w", err)
	}

	if err := s.addFurther(ctx, page.parents); err != nil {
		return txn.Page{}, err
	}
	if len(page.doubtful) > 0 {
		s.confirm(ctx, page.Items, page.doubtful...)
	}

	return page.Page, nil
}

// pageQuery returns the query for a page.
func (s *Table) pageQuery(
	ctx context.Context, f txn.Filter, limit int, after *txn.Position,
) (string, stmt.Args, error) {
	walk, err := s.chooseWalk(ctx, f)

	args := filterArgs(f)
	args["rows"] = s.walkRows
	args["within"] = s.walkTimeout
	args["limit"] = limit + 1
	args["messages"] = maxPageMessages
	setPosition(args, after)

	return walk, args, err
}

// setPosition adds the arguments for the position after which a page begins.
// after is nil for the first page.
func setPosition(args stmt.Args, after *txn.Position) {
	if after == nil {
		args["at"] = nil
		args["id"] = nil
		return
	}

	args["at"] = after.CreatedAt
	args["id"] = after.ID
}

// chooseWalk returns the statement whose walk is cheapest for a filter.
func (s *Table) chooseWalk(ctx context.Context, f txn.Filter) (string, error) {
	switch {
	case f.Parked != nil && *f.Parked:
		return listParked, nil
	case f.OnlyScheduled():
		return listScheduled, nil
	case f.State == txn.StateRolledBack || f.State == txn.StatePrepared:
		return listUncommitted, nil
	case f.Delivery == txn.DeliveryNone:
		return listWithoutMessage, nil
	case f.Delivery == txn.DeliveryPending:
		var many bool
		if err := s.db.Pool().QueryRow(ctx, manyPending, postgres.Planned, s.walkRows).Scan(&many); err != nil {
			return "", fmt.Errorf("counting pending deliveries: %w", err)
		}
		if !many {
			return listPending, nil
		}
	}

	return listAll, nil
}

// filterArgs returns the arguments that stand for a filter in a query.
func filterArgs(f txn.Filter) stmt.Args {
	after := f.CreatedAfter
	before := f.CreatedBefore
	if before.IsZero() {
		before = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if rounded := before.Truncate(time.Microsecond); rounded.Before(before) {
		before = rounded.Add(time.Microsecond) // the database only stores microseconds, and cuts off the rest
	}

	return stmt.Args{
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

// rowPage is a page as list.sql returns it, without further messages.
type rowPage struct {
	txn.Page
	parents  []*txn.Transaction // the items that have further messages
	doubtful []int              // the indexes of items that a crash may still undo
}

// readPage reads a page of list.sql. keep completes a transaction, and reports
// whether it still belongs to the page.
func readPage(rows pgx.Rows, limit int, keep func(*txn.Transaction) bool) (page rowPage, err error) {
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

		var matches, isParent bool
		t, doubt, err := scanRow(rows, &matches, &isParent, &last)
		if err != nil {
			return rowPage{}, err
		}
		n++
		end = txn.Position{CreatedAt: t.CreatedAt, ID: t.ID}

		if !matches || !keep(t) {
			continue
		}
		page.Items = append(page.Items, t)
		if isParent {
			page.parents = append(page.parents, t)
		}
		if doubt && t.Delivery != txn.DeliveryDelivered {
			page.doubtful = append(page.doubtful, len(page.Items)-1)
		}
	}
	rows.Close()

	if more || last || n > limit { // LIMIT is one more than the page
		page.Next = &end
	}

	return page, rows.Err()
}

package rows

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// Messages that were published in SQL stay in txsvc.published until they are
// sent. They have no row in txsvc.transactions yet, unless the publisher chose
// their ids. Clients see them as pending transactions.

var (
	findWaiting = statements.Get("findWaiting")
	listWaiting = statements.Get("listWaiting")
)

// seqOf extracts the sequence number in txsvc.published from a message id that
// txsvc.publish has made. Such an id has 32 hex digits, in upper case.
func seqOf(id string) (seq int64, ok bool) {
	id = id[strings.LastIndexByte(id, '/')+1:]
	if len(id) != 32 || strings.ContainsAny(id, "abcdef") {
		return 0, false
	}

	raw, err := hex.DecodeString(id)
	if err != nil {
		return 0, false
	}

	return int64(binary.BigEndian.Uint32(raw[6:]))<<16 | int64(binary.BigEndian.Uint16(raw[14:])), true
}

// readRowOrUnsent returns the row with the id, or else the unsent message, or else
// pgx.ErrNoRows. It takes one round trip. doubtful is as for scanRow.
func (s *Table) readRowOrUnsent(ctx context.Context, id string) (t *txn.Transaction, doubtful bool, err error) {
	rowArgs := stmt.Args{"id": id, "max_result": txn.MaxResultLimit}

	seq, ok := seqOf(id)
	if !ok {
		return scanSelected(s.db.Pool().QueryRow(ctx, selectRow, rowArgs))
	}

	// In this order, the queries cannot miss a message that is sent between them.
	var unsent []*txn.Transaction
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(findWaiting, stmt.Args{"id": id, "seq": seq}).Query(func(rows pgx.Rows) (err error) {
		unsent, err = pgx.CollectRows(rows, scanWaiting)
		return err
	})

	var rowErr error
	batch.Queue(selectRow, rowArgs).QueryRow(func(row pgx.Row) error {
		t, doubtful, rowErr = scanSelected(row)
		return nil // after an error, pgx would prepare the statements again
	})

	if err := s.db.BatchUnconfirmed(ctx, batch); err != nil {
		return nil, false, err
	}
	if errors.Is(rowErr, pgx.ErrNoRows) && len(unsent) > 0 {
		return unsent[0], false, nil
	}

	return t, doubtful, rowErr
}

// scanSelected is scanRow for the query selectRow, which has one more column.
func scanSelected(row pgx.Row) (t *txn.Transaction, doubtful bool, err error) {
	var resultIsBody bool
	t, doubtful, err = scanRow(row, &resultIsBody)
	if err != nil {
		return nil, false, err
	}

	t.ResultIsBody = resultIsBody
	return t, doubtful, nil
}

func scanWaiting(row pgx.CollectableRow) (*txn.Transaction, error) {
	t := &txn.Transaction{Kind: txn.PublishKind, State: txn.StateCommitted, Delivery: txn.DeliveryPending}
	err := row.Scan(&t.ID, &t.Tenant, &t.ShardKey, &t.Topic, &t.Tag, &t.Keys, &t.Properties, &t.MessageID,
		&t.CreatedAt, &t.Ordered)

	t.CreatedAt = t.CreatedAt.UTC()
	t.DecidedAt = t.CreatedAt
	return t, err
}

// listWaiting returns the unsent messages that may belong to a page.
func (s *Table) listWaiting(
	ctx context.Context, f txn.Filter, limit int, after *txn.Position,
) ([]*txn.Transaction, error) {
	if excludesUnsent(f) || f.OnlyScheduled() {
		return nil, nil
	}

	args := filterArgs(f)
	args["limit"] = limit + 1
	setPosition(args, after)

	waiting, err := postgres.Collect(ctx, s.db, scanWaiting, listWaiting, postgres.Planned, args.UsedBy(listWaiting))
	return waiting, postgres.Wrap(err, "listing published messages")
}

// excludesUnsent reports whether no unsent message can match the filter.
func excludesUnsent(f txn.Filter) bool {
	switch {
	case f.Kind != "" && f.Kind != txn.PublishKind,
		len(f.Kinds) > 0 && !slices.Contains(f.Kinds, txn.PublishKind),
		f.State != "" && f.State != txn.StateCommitted,
		f.Delivery != "" && f.Delivery != txn.DeliveryPending,
		f.Parked != nil && *f.Parked:
		return true
	default:
		return false
	}
}

// merge puts unsent messages into a page, newest first. Messages beyond its end
// belong to the next page.
func merge(page txn.Page, waiting []*txn.Transaction, limit int) txn.Page {
	listed := make(map[string]bool, len(page.Items)) // a message may have been sent between the two queries
	for _, t := range page.Items {
		listed[t.ID] = true
	}

	for _, t := range waiting {
		if !listed[t.ID] && (page.Next == nil || comparePositions(positionOf(t), *page.Next) > 0) {
			page.Items = append(page.Items, t)
		}
	}

	slices.SortStableFunc(page.Items, func(a, b *txn.Transaction) int {
		return comparePositions(positionOf(b), positionOf(a))
	})
	if len(page.Items) > limit {
		page.Items = page.Items[:limit]
		end := positionOf(page.Items[limit-1])
		page.Next = &end
	}

	return page
}

func positionOf(t *txn.Transaction) txn.Position {
	return txn.Position{CreatedAt: t.CreatedAt, ID: t.ID}
}

func comparePositions(a, b txn.Position) int {
	if c := a.CreatedAt.Compare(b.CreatedAt); c != 0 {
		return c
	}
	return strings.Compare(a.ID, b.ID)
}

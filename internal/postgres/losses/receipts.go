package losses

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var exchangeReceipts = statements.Get("exchangeReceipts")

// ExchangeReceipts stores this replica's highest offsets, and returns those of all
// replicas; see repair.ReceiptStore.
func (r *Repairs) ExchangeReceipts(
	ctx context.Context, broker string, news txn.Receipts, readAt time.Time,
) (known txn.KnownBroker, highs []txn.HighOffset, err error) {
	logs := make([]string, len(news.Highs))
	ranks := make([]int, len(news.Highs))
	offsets := make([]int64, len(news.Highs))
	ages := make([]time.Duration, len(news.Highs))
	for i, h := range news.Highs {
		logs[i] = h.Log
		ranks[i] = h.Rank
		offsets[i] = h.Offset
		ages[i] = time.Since(h.Since)
	}

	args := stmt.Args{
		"broker":      broker,
		"incarnation": news.Incarnation,
		"logs":        logs,
		"ranks":       ranks,
		"offsets":     offsets,
		"ages":        ages,
		"kept":        txn.RepairedSpan,
		"forgets":     len(news.Highs) > 0 && news.Setback == nil,
		"unread":      nil,
	}
	if !readAt.IsZero() {
		args["unread"] = time.Since(readAt)
	}

	scan := func(row pgx.CollectableRow) (struct{}, error) {
		return struct{}{}, row.Scan(&known.Name, &known.Incarnation, &known.Comparing, &known.NoticedAt,
			&known.SeenAt, &known.KnownSince, &known.IncarnationChanged, &highs)
	}
	_, err = postgres.Collect(ctx, r.db, scan, exchangeReceipts, args)

	return known, highs, postgres.Wrap(err, "storing the receipts of broker %s", broker)
}

var recordSetback = statements.Get("recordSetback")

// RecordSetback asks for a resend after a proven loss; see repair.ReceiptStore.
func (r *Repairs) RecordSetback(ctx context.Context, broker string, news txn.Receipts, margin time.Duration) error {
	_, err := r.db.Exec(ctx, recordSetback, stmt.Args{
		"broker":      broker,
		"incarnation": news.Incarnation,
		"suspects":    news.Setback.Brokers,
		"log":         news.Setback.Log,
		"rank":        news.Setback.Rank,
		"offset":      news.Setback.Offset,
		"margin":      margin,
	})
	return postgres.Wrap(err, "recording that broker %s has lost messages", broker)
}

var recordAbsence = statements.Get("recordAbsence")

// RecordAbsence asks for a resend if check-backs may have been missed; see
// repair.ReceiptStore.
func (r *Repairs) RecordAbsence(ctx context.Context, broker string, until time.Time, unseen, margin time.Duration) error {
	_, err := r.db.Exec(ctx, recordAbsence, stmt.Args{
		"broker":   broker,
		"listened": time.Since(until),
		"unseen":   unseen,
		"margin":   margin,
	})
	return postgres.Wrap(err, "checking since when the check-backs of broker %s were missed", broker)
}

var recordPresence = statements.Get("recordPresence")

// RecordPresence adds the broker if it is unknown; see repair.ReceiptStore.
func (r *Repairs) RecordPresence(ctx context.Context, broker string, isListening bool) error {
	_, err := r.db.ExecUnconfirmed(ctx, recordPresence, stmt.Args{"broker": broker, "is_listening": isListening})
	return postgres.Wrap(err, "storing that a replica watches broker %s", broker)
}

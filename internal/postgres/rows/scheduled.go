package rows

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// listScheduled walks through the first @rows scheduled messages after a position.
// Like list, it returns the first matches, and the row at which a full walk has
// ended. txsvc.senders also has the topics that were retired.
const listScheduled = `WITH walk AS MATERIALIZED (
		SELECT t.*, row_number() OVER (ORDER BY t.deliver_at, t.line) AS n
		FROM (SELECT topic FROM txsvc.sending_topics() UNION SELECT topic FROM ONLY txsvc.senders) AS s, LATERAL (
			SELECT id, tenant, shard_key, topic, tag, created_at, requested_at, deliver_at, line,
				(@shard_key::text IS NULL OR shard_key = @shard_key)
				AND (@key::text IS NULL OR (@key = ANY (keys)) IS TRUE)
				AND (@tenant::text IS NULL OR coalesce(tenant, '') = @tenant)
				AND created_at > @after AND created_at < @before AS matches
			FROM txsvc.transactions
			WHERE delivery = 'scheduled' AND topic = s.topic COLLATE "C"
				AND (deliver_at, line) > (coalesce(@at::timestamptz, '-infinity'), coalesce(@id::text::bigint, 0))
			ORDER BY deliver_at, line LIMIT @rows) AS t
		WHERE (@topic::text IS NULL OR s.topic = @topic) AND (@topics::text[] IS NULL OR s.topic = ANY (@topics))
		ORDER BY t.deliver_at, t.line LIMIT @rows)
	SELECT id, coalesce(tenant, ''), shard_key, topic, tag, created_at, coalesce(requested_at, deliver_at),
		deliver_at, line, matches, (SELECT count(*) FROM walk WHERE matches), (SELECT count(*) < @rows FROM walk)
	FROM walk WHERE matches OR n = @rows
	ORDER BY n LIMIT @limit`

// listByTime returns a page of scheduled messages, earliest first.
func (s *Table) listByTime(ctx context.Context, f txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
	page := txn.Page{Remaining: &txn.Count{IsExact: true}}
	if excludesUnsent(f) || f.Scheduled != nil && !*f.Scheduled {
		return page, nil
	}

	args := filterArgs(f)
	args["rows"] = s.walkRows
	args["limit"] = limit
	setPosition(args, after)

	var end txn.Position
	scan := func(row pgx.CollectableRow) (struct{}, error) {
		t := &txn.Transaction{Kind: txn.PublishKind, State: txn.StateCommitted, Delivery: txn.DeliveryScheduled}
		var number int64
		var matches bool
		err := row.Scan(&t.ID, &t.Tenant, &t.ShardKey, &t.Topic, &t.Tag, &t.CreatedAt, &t.DeliverAt,
			&end.CreatedAt, &number, &matches, &page.Remaining.Items, &page.Remaining.IsExact)
		end.ID = strconv.FormatInt(number, 10)

		t.CreatedAt = t.CreatedAt.UTC()
		t.DecidedAt = t.CreatedAt
		t.DeliverAt = t.DeliverAt.UTC()
		if matches {
			page.Items = append(page.Items, t)
		}

		return struct{}{}, err
	}
	if _, err := postgres.CollectFixed(ctx, s.db, scan, listScheduled, args); err != nil {
		return txn.Page{}, postgres.Wrap(err, "listing scheduled messages")
	}

	if page.Remaining.Items > len(page.Items) || !page.Remaining.IsExact {
		page.Next = &end
	}
	return page, nil
}

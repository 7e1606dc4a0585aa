package rows

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// Further is the query for the further messages of one transaction, which name
// it as their parent; see the SQL function. ScanFurther reads its result.
const Further = `SELECT txsvc.further_of($1)`

// furtherOfEach is Further for several ids. It returns their rows in the same order.
const furtherOfEach = `SELECT txsvc.further_of(id) FROM unnest($1::text[]) WITH ORDINALITY AS p (id, n) ORDER BY n`

// addFurther reads the further messages of a page's transactions, with a stored
// plan. PostgreSQL plans the page's own statement for each call.
func (s *Table) addFurther(ctx context.Context, parents []*txn.Transaction) error {
	if len(parents) == 0 {
		return nil
	}

	ids := make([]string, len(parents))
	for i, t := range parents {
		ids[i] = t.ID
	}

	lists, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[[]byte], furtherOfEach, ids)
	if err != nil {
		return fmt.Errorf("listing further messages: %w", err)
	}

	for i, list := range lists {
		parents[i].Further, err = ScanFurther(list)
		if err != nil {
			return err
		}
	}

	return nil
}

// ScanFurther reads the result of Further.
func ScanFurther(list []byte) ([]txn.Further, error) {
	if list == nil {
		return nil, nil
	}

	var read []struct {
		ID, Topic, ShardKey, Tag, Broker string
		Queue                            int
		Delivery                         txn.Delivery
		MessageID                        string
		DeliverAt, DeliveredAt           *time.Time
		Parked                           bool
		PendingReason                    string
	}
	if err := json.Unmarshal(list, &read); err != nil {
		return nil, fmt.Errorf("decoding further messages: %w", err)
	}

	all := make([]txn.Further, len(read))
	for i, f := range read {
		all[i] = txn.Further{
			ID:            f.ID,
			Topic:         f.Topic,
			ShardKey:      f.ShardKey,
			Tag:           f.Tag,
			Queue:         txn.Queue{Broker: f.Broker, ID: f.Queue},
			Delivery:      f.Delivery,
			DeliveredAt:   utc(f.DeliveredAt),
			Parked:        f.Parked,
			PendingReason: f.PendingReason,
			MessageID:     f.MessageID,
			DeliverAt:     utc(f.DeliverAt),
		}
	}

	return all, nil
}

package verify

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"sync"
	"time"
)

// apiRows reads rows with GET if there is no database to read. It only finds
// transactions that this run has sent.
type apiRows struct{ run *Run }

var errNoSource = errors.New("rows cannot be read: neither a database nor a base URL is given")

func (a *apiRows) scan(ctx context.Context, handle func(*Row)) error {
	var ids []string
	a.run.journal.facts.each(func(n uint32, _ *fact) { ids = append(ids, a.run.plan.id(n)) })

	return a.find(ctx, ids, handle)
}

func (a *apiRows) find(ctx context.Context, ids []string, handle func(*Row)) error {
	if a.run.targets == nil {
		return errNoSource
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var mu sync.Mutex
	inParallel(ctx, ids, func(id string) {
		row, err := a.fetchRow(ctx, id)
		if err != nil {
			cancel(fmt.Errorf("asking for %s: %w", id, err))
			return
		}
		if row == nil {
			return
		}

		mu.Lock()
		defer mu.Unlock()
		handle(row)
	})

	return context.Cause(ctx)
}

// fetchRow returns the row, or nil if there is none.
func (a *apiRows) fetchRow(ctx context.Context, id string) (row *Row, err error) {
	r := a.run
	err = retry(ctx, r.options.Settle, func(ctx context.Context) error {
		answer, text := r.client.get(ctx, r.targets.pick(), id)
		switch answer.Class {
		case NotFound:
			row = nil
			return nil
		case Committed, Rejected, Abandoned, Prepared, Unknown:
			row, err = parseRow(text)
			return err
		default:
			return fmt.Errorf("%s: %s", answer.Class, answer.Detail)
		}
	})

	return row, err
}

func parseRow(text []byte) (*Row, error) {
	var b answerBody
	if err := json.Unmarshal(text, &b); err != nil {
		return nil, fmt.Errorf("reading a transaction: %w", err)
	}

	row := &Row{
		ID:        b.ID,
		Kind:      deref(b.Kind),
		State:     b.State,
		Delivery:  b.Delivery,
		ShardKey:  deref(b.ShardKey),
		Topic:     deref(b.Topic),
		Tag:       deref(b.Tag),
		MessageID: deref(b.MessageID),
		Result:    b.Result,
		DecidedAt: b.DecidedAt,
		Partial:   true,
	}

	if b.Queue != nil {
		row.Broker = b.Queue.Broker
		row.QueueID = b.Queue.ID
	}

	if b.Route != nil {
		row.Selector = b.Route.Selector
		row.Lane = deref(b.Route.Lane)
		row.Reason = b.Route.Reason
	}

	if b.CreatedAt != nil {
		row.CreatedAt = *b.CreatedAt
	} else {
		row.CreatedAt = time.UnixMicro(0)
	}

	if b.Error != nil {
		row.Abandoned = b.Error.Code == "abandoned"
		row.RejectHash, row.Rejection = rejectionContent(b.Error.Message, b.Error.Rejection)
	}

	return row, nil
}

var errNotCounted = errors.New("a replica cannot read what is pending")

// pending reads the metrics of the replicas, because only a database could
// count the rows. The metrics also count the transactions of other runs.

func (a *apiRows) pending(ctx context.Context) (int, error) {
	r := a.run
	if r.targets == nil {
		return 0, nil
	}

	maxPending := -1.0
	var lastErr error
	for _, t := range r.targets.current() {
		text, err := r.client.fetch(ctx, t.url+"/metrics")
		if err != nil {
			lastErr = err
			continue
		}

		if sumMetric(text, "txsvc_delivery_reading_failed") > 0 { // the service could not count its pending rows
			lastErr = errNotCounted
			continue
		}

		maxPending = max(maxPending, sumMetric(text, "txsvc_delivery_pending"))
	}

	if maxPending < 0 {
		return 0, lastErr
	}
	return int(maxPending), nil
}

package published

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// errNothingToSend ends a transaction without work.
var errNothingToSend = errors.New("no message can be sent")

// TakePublished takes up to limit messages from the front of each topic, and
// calls route for each topic to choose their queues; see publisher.Store.
// All topics share two round trips and one wait for the disk.
func (m *Messages) TakePublished(
	ctx context.Context, topics []string, limit int, route func([]txn.Publication),
) (txn.Taken, error) {
	// All processes lock topics in this order.
	return m.take(ctx, readRequest{topics: slices.Sorted(slices.Values(topics)), limit: limit}, route)
}

func (m *Messages) take(
	ctx context.Context, w readRequest, route func([]txn.Publication),
) (taken txn.Taken, err error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()

	var fronts []*front
	err = m.db.Write(ctx, func(conn sessions.Conn) error {
		began := time.Now()
		fronts, err = m.read(ctx, conn, w)
		if err != nil {
			return err
		}

		for _, f := range fronts {
			o := batchOutcome{after: f.after}
			f.messages = o.route(f.messages, route)
			m.unrouted.record(f.topic, o, began)
			if f.more {
				taken.More = append(taken.More, f.topic)
			}
		}

		fronts = slices.DeleteFunc(fronts, func(f *front) bool { return len(f.messages) == 0 })
		if len(fronts) == 0 {
			return errNothingToSend
		}

		taken.WriteBefore = time.Now().Add(m.db.Timing().WriteTimeout)
		return m.leaseBatches(ctx, conn, fronts)
	})
	if err != nil && !errors.Is(err, errNothingToSend) {
		return txn.Taken{}, fmt.Errorf("taking published messages: %w", err)
	}

	for _, f := range fronts {
		if f.leased {
			m.tokens.Store(f.topic, f.token)
			taken.ByTopic = append(taken.ByTopic, f.messages)
			taken.Bytes += f.bytes
		}
	}

	return taken, nil
}

// leaseBatches ends the transaction of read. A front stays without a batch lease if
// another process was faster.
func (m *Messages) leaseBatches(ctx context.Context, conn sessions.Conn, fronts []*front) error {
	batch := &pgx.Batch{}
	for _, f := range fronts {
		observed := f.token
		f.token = m.rank.newToken()

		args := routesOf(f.messages).addTo(stmt.Args{
			"topic": f.topic, "lease": m.db.Timing().Lease(), "observed_token": observed, "token": f.token,
		})
		batch.Queue(markSending, args).Exec(func(tag pgconn.CommandTag) error {
			f.leased = tag.RowsAffected() > 0
			return nil
		})
	}

	batch.Queue(`COMMIT`)
	return conn.SendBatch(ctx, batch).Close()
}

// route lets choose pick the queues of a batch, and fills in the outcome. It
// returns the messages that have a queue or are refused.
func (o *batchOutcome) route(all []txn.Publication, choose func([]txn.Publication)) []txn.Publication {
	waits := func(p txn.Publication) bool {
		if p.Waits {
			o.lastUnrouted = max(o.lastUnrouted, p.Seq)
		}
		return p.Waits
	}

	if len(all) > 0 {
		o.end = all[len(all)-1].Seq
	}

	blockKeys(all)
	all = slices.DeleteFunc(all, waits)
	if len(all) > 0 {
		choose(all)
	}

	return slices.DeleteFunc(all, func(p txn.Publication) bool {
		return waits(p) || p.Route.Queue.Broker == noBroker && p.Refused == ""
	})
}

// blockKeys makes the ordered messages wait that follow a waiting one of their key.
func blockKeys(all []txn.Publication) {
	held := make(map[string]bool)
	for i := range all {
		if p := &all[i]; p.Ordered && (p.Waits || held[p.Message.ShardKey]) {
			p.Waits = true
			held[p.Message.ShardKey] = true
		}
	}
}

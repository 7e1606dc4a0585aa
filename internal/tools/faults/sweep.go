package faults

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Sweep is the final count over all rounds, without package verify. It compares how many times each id is visible with the ids
// that have committed, in the service's table and in the business tables. It also sees messages that became visible after their
// round was checked.
type Sweep struct {
	Committed int `json:"committed"`
	Visible   int `json:"visible"`
	Lost      int `json:"lost"`
	Doubled   int `json:"doubled"`
	Ghost     int `json:"ghost"`
	External  int `json:"external"` // transactions that the participant has committed; Committed does not include them
	Torn      int `json:"torn"`     // a business row without a committed transaction, or the other way round
}

// String returns the counts as one line of text.
func (s Sweep) String() string {
	return fmt.Sprintf("committed %d, and %d by the participant, visible %d, lost %d, doubled %d, ghost %d, torn %d", s.Committed, s.External, s.Visible, s.Lost, s.Doubled, s.Ghost, s.Torn)
}

// sweepLimit is the timeout of the final count. It is long enough to read a million messages.
const sweepLimit = 10 * time.Minute

func (w *world) sweep(ctx context.Context, result *Result) error {
	ctx, cancel := context.WithTimeout(ctx, sweepLimit)
	defer cancel()
	copies := make(map[string]int)
	for _, topic := range topics() {
		if err := w.count(ctx, topic, copies); err != nil {
			return fmt.Errorf("reading topic %s once more: %w", topic, err)
		}
	}
	s := Sweep{}
	if err := w.leaveNamed(ctx, copies); err != nil {
		return fmt.Errorf("reading which copies the service has named: %w", err)
	}
	if err := w.sweepExternal(ctx, &s, result); err != nil {
		return fmt.Errorf("comparing external kinds: %w", err)
	}
	for _, k := range kinds {
		if err := w.compare(ctx, k, copies, &s, result); err != nil {
			return fmt.Errorf("comparing kind %s once more: %w", k.name, err)
		}
	}
	for id, n := range copies {
		s.Visible += n
		result.find("sweep: %s is visible %d times and has not committed", id, n)
		s.Ghost++
	}
	result.Sweep = s
	return nil
}

// leaveNamed counts a message at most once if its history warns that a retired broker may have made it visible already.
func (w *world) leaveNamed(ctx context.Context, copies map[string]int) error {
	rows, err := w.db.Query(ctx, `SELECT DISTINCT transaction_id FROM txsvc.history WHERE event = 'rerouted' AND detail LIKE '%it may have made the message visible before'`)
	if err != nil {
		return err
	}
	var id string
	_, err = pgx.ForEachRow(rows, []any{&id}, func() error {
		copies[id] = min(copies[id], 1)
		if copies[id] == 0 {
			delete(copies, id)
		}
		return nil
	})
	return err
}

func (r *Result) find(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
}

// compare compares a kind's rows with the visible copies, and removes their ids from copies.
func (w *world) compare(ctx context.Context, k kind, copies map[string]int, s *Sweep, result *Result) error {
	table := k.table
	if table == "" {
		table = "orders"
	}
	rows, err := w.db.Query(ctx, `SELECT coalesce(t.id, b.id), t.id IS NOT NULL, b.id IS NOT NULL
		FROM (SELECT id FROM txsvc.transactions WHERE kind = $1 AND state = 'committed') t FULL JOIN public.`+table+` b ON b.id = t.id`, k.name)
	if err != nil {
		return err
	}
	var id string
	var committed, business bool
	_, err = pgx.ForEachRow(rows, []any{&id, &committed, &business}, func() error {
		if committed != business {
			s.Torn++
			result.find("sweep: %s: transaction committed %t, business row there %t", id, committed, business)
		}
		if !committed {
			return nil
		}
		s.Committed++
		n := copies[id]
		s.Visible += n
		delete(copies, id)
		switch {
		case n == 0:
			s.Lost++
			result.find("sweep: %s has committed and is not visible", id)
		case n > 1:
			s.Doubled++
			result.find("sweep: %s is visible %d times", id, n)
		}
		return nil
	})
	return err
}

// count reads a topic from its beginning, and counts the copies of each id.
func (w *world) count(ctx context.Context, topic string, copies map[string]int) error {
	route, err := w.mq.RefreshRoute(ctx, topic)
	if err != nil {
		return err
	}
	for _, q := range route.Queues {
		for id := range q.Read {
			if err := w.countQueue(ctx, q.Broker, topic, id, copies); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *world) countQueue(ctx context.Context, broker, topic string, id int, copies map[string]int) error {
	end, err := w.mq.Reader().MaxOffset(ctx, broker, topic, id)
	if err != nil {
		return err
	}
	const batch = 256
	for offset := int64(0); offset < end; {
		result, err := w.mq.Reader().Pull(ctx, broker, "faults-reader", topic, id, offset, batch, 0)
		if err != nil {
			return err
		}
		if result.NextOffset <= offset {
			return errors.New("a queue ends before its end")
		}
		for _, m := range result.Messages {
			if id := m.Properties.Get("TX_ID"); id != "" { // the filler messages from w.crowd have no TX_ID
				copies[id]++
			}
		}
		offset = result.NextOffset
	}
	return nil
}

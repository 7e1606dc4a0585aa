package faults

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

// Consumed counts what one consumer group got from the replicas, and the
// effects in its table.
type Consumed struct {
	Group      string `json:"group"`
	Committed  int    `json:"committed"`
	Once       int    `json:"once"`       // committed messages with exactly one effect
	Missed     int    `json:"missed"`     // committed messages that the group never got
	Skipped    int    `json:"skipped"`    // messages that the group got, and that had no effect
	Doubled    int    `json:"doubled"`    // effects beyond the first of a message
	Inversions int    `json:"inversions"` // effects after that of a later message of the same key and queue
	Repeats    int    `json:"repeats"`    // deliveries beyond the first of a message in the replicas' topics
	Caused     int    `json:"caused"`     // of these, repeats that txsvc may have caused
	Derived    int    `json:"derived"`    // effects of derived messages
	Second     int    `json:"second"`     // effects of the second installation's messages
}

// ConsumedWay counts what groupManaged got of one way.
type ConsumedWay struct {
	Way       Way `json:"way"`
	Committed int `json:"committed"`
	Missed    int `json:"missed"` // committed messages that the group never got
	Repeats   int `json:"repeats"`
}

// judgeManagedGroup waits until groupManaged has caught up, and counts what it got.
func (w *world) judgeManagedGroup(ctx context.Context, known excuses, result *Result) error {
	for _, l := range []ledger{w.proxiedLedger(), w.halvesLedger()} {
		entries, err := l.read(ctx)
		if err != nil {
			return fmt.Errorf("reading what group %s has to get: %w", groupManaged, err)
		}
		maps.DeleteFunc(entries, func(_ string, e entry) bool { return !e.committed })
		ids := slices.Sorted(maps.Keys(entries))

		due := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return known.lostHalves[id] })
		for _, id := range w.consumers.Await(ctx, groupManaged, due, settleTimeout) {
			result.addFinding("group %s never got %s", groupManaged, id)
		}

		deliveries := slices.DeleteFunc(w.consumers.Messages(groupManaged), func(m consumers.Message) bool {
			return m.Topic != l.topic
		})
		result.BehindProxy = append(result.BehindProxy, ConsumedWay{
			Way:       l.way,
			Committed: len(ids),
			Missed:    len(w.consumers.Missing(groupManaged, ids)),
			Repeats:   consumers.Count(deliveries).Repeats(),
		})
	}

	return nil
}

// expected is a committed message that each group has to get.
type expected struct {
	shardKey string
	line     int64 // 0: it has no order
}

// judgeConsumers waits until the groups have caught up, and counts what they got.
func (w *world) judgeConsumers(ctx context.Context, known excuses, result *Result) error {
	committed, err := w.readExpected(ctx, known)
	if err != nil {
		return fmt.Errorf("reading what the consumers have to get: %w", err)
	}

	result.Deployments = w.deployments
	for _, lost := range known.cuts {
		result.Erased += len(repairable(lost.messages))
	}

	ids := slices.Collect(maps.Keys(committed))
	catchingUp, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()

	for _, name := range w.consumerGroups {
		w.consumers.Await(catchingUp, name, ids, settleTimeout) // countConsumed reports the missing ones

		deliveries, effects, err := w.readEffects(ctx, name)
		if err != nil {
			return fmt.Errorf("reading the effects of group %s: %w", name, err)
		}

		causes, err := w.readRepeatCauses(ctx)
		if err != nil {
			return fmt.Errorf("reading the moves of consumer groups: %w", err)
		}

		counts, findings := countConsumed(name, committed, deliveries, effects)
		counts.Caused = causes.count(name, deliveries)
		result.Consumers = append(result.Consumers, counts)
		for _, finding := range findings {
			result.addFinding("group %s %s", name, finding)
		}
	}

	return nil
}

func (w *world) readExpected(ctx context.Context, known excuses) (map[string]expected, error) {
	var id string
	var row expected
	committed := make(map[string]expected)

	// The rounds have checked that only cancelled messages have the delivery "none".
	rows, _ := w.db.Query(ctx, `SELECT id, shard_key, coalesce(seq, 0) FROM txsvc.transactions
		WHERE state = 'committed' AND delivery <> 'none' AND kind <> 'crowd'`)
	// ForEachRow also returns the error of Query.
	_, err := pgx.ForEachRow(rows, []any{&id, &row.shardKey, &row.line}, func() error {
		if known.leftBehind[id] {
			row.line = 0
		}
		committed[id] = row
		return nil
	})

	return committed, err
}

// identity tells messages apart without the message id that txsvc gave them,
// because the inbox relies on that one.
type identity struct{ id, origin string }

func identityOf(m consumers.Message) identity { return identity{m.ID, m.Origin} }

func countConsumed(
	group string, committed map[string]expected, deliveries, effects []consumers.Message,
) (counts Consumed, findings []string) {
	counts = Consumed{Group: group, Committed: len(committed)}
	found := func(count *int, format string, args ...any) {
		*count++
		findings = append(findings, fmt.Sprintf(format, args...))
	}

	applied := make(map[identity]int)
	lines := make(map[[3]string]int64)
	for _, m := range effects {
		applied[identityOf(m)]++

		switch row := committed[m.ID]; {
		case applied[identityOf(m)] > 1:
			found(&counts.Doubled, "applied %v again", identityOf(m))
		case m.Origin == originSecond:
			counts.Second++
		case m.Origin != "":
			counts.Derived++
		case row.line > 0:
			key := [3]string{m.Topic, m.Queue, row.shardKey}
			if row.line < lines[key] {
				found(&counts.Inversions, "applied %s after a later message of its key in %s %s", m.ID, m.Topic, m.Queue)
			}
			lines[key] = max(lines[key], row.line)
		}
	}

	got := make(map[identity]bool)
	for _, m := range deliveries {
		if !got[identityOf(m)] && applied[identityOf(m)] == 0 {
			found(&counts.Skipped, "took %v for a repeat", identityOf(m))
		}
		got[identityOf(m)] = true
	}

	delivered := consumers.Count(deliveries)
	counts.Repeats = delivered.Repeats()
	for _, id := range slices.Sorted(maps.Keys(committed)) {
		switch {
		case delivered[id] == 0:
			found(&counts.Missed, "never got %s", id)
		case applied[identity{id: id}] == 1:
			counts.Once++
		}
	}

	return counts, findings
}

// judgeSameIDs adds a finding if the inbox has not met both sorts of messages
// with the ids of others.
func (r *Result) judgeSameIDs() {
	for _, c := range r.Consumers {
		if c.Group == groupUp && (c.Derived == 0 || c.Second == 0) {
			r.addFinding("group %s applied %d derived messages and %d of the second installation, want some of each",
				c.Group, c.Derived, c.Second)
		}
	}
}

func (r *Result) printConsumers(w io.Writer) {
	for _, c := range r.Consumers {
		fmt.Fprintf(w, "group %s: committed %d, applied once %d, missed %d, skipped %d, doubled %d, inversions %d, "+
			"repeats %d", c.Group, c.Committed, c.Once, c.Missed, c.Skipped, c.Doubled, c.Inversions, c.Repeats)
		if r.Erased > 0 {
			fmt.Fprintf(w, ", of which txsvc caused at most %d (%.1f for each of %d erased messages)",
				c.Caused, float64(c.Caused)/float64(r.Erased), r.Erased)
		}
		if c.Group == groupUp {
			fmt.Fprintf(w, "; with the same ids: %d derived, %d of a second installation", c.Derived, c.Second)
		}
		fmt.Fprintln(w)
	}

	for _, c := range r.BehindProxy {
		fmt.Fprintf(w, "group %s (%s): committed %d, missed %d, repeats %d\n",
			groupManaged, c.Way, c.Committed, c.Missed, c.Repeats)
	}

	for _, d := range r.Deployments {
		fmt.Fprintf(w, "deployment a minute after a repair: replayed %d; repeats of its own handovers: %d\n",
			d.Replayed, d.HandedOver)
	}
}

package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// The consumer groups that read the replicas' topics during the whole run. Each has
// two consumers.
const (
	groupUp      = "stays-up"
	groupDown    = "down-during-losses"
	groupProxied = "through-the-proxy"
	groupGo      = "in-go"
)

var consumerGroups = []string{groupUp, groupDown, groupProxied, groupGo}

// goConsumersGap is the time between the starts of the consumers in Go. They find a
// restarted broker with their next heartbeats, so they also return that far apart.
const goConsumersGap = 8 * time.Second

// Consumed counts what one consumer group got of the ways with a repair.
type Consumed struct {
	Group      string `json:"group"`
	Committed  int    `json:"committed"`
	Missed     int    `json:"missed"`
	Inversions int    `json:"inversions"` // first deliveries after a later message of the same key and queue
	Repeats    int    `json:"repeats"`    // no violation, because groups read at least once
}

func (w *world) startConsumers(ctx context.Context, o Options) (err error) {
	w.consumers, err = consumers.Launch(w.dir, w.stack.Classpath())
	if err != nil {
		return err
	}
	w.atClose(w.consumers.Kill)

	o.Race = false // the client has races of its own
	binary, err := build(ctx, o, consumers.GoProgram)
	if err != nil {
		return err
	}

	second := time.Now().Add(goConsumersGap)
	err = errors.Join(w.startGoConsumer(binary),
		w.startConsumer(groupUp), w.startConsumer(groupDown), w.startConsumer(groupProxied))
	if err != nil {
		return err
	}

	pause.For(ctx, time.Until(second))
	return w.startGoConsumer(binary)
}

func (w *world) describeGroup(name string) consumers.Group {
	g := consumers.Group{Name: name, Address: w.stack.Nameservers()[0], Topics: slices.Collect(maps.Keys(topics()))}
	if name == groupProxied {
		g.Address = w.proxy.Remoting
	}

	return g
}

// startConsumer starts both consumers of a group in Java.
func (w *world) startConsumer(name string) error {
	g := w.describeGroup(name)
	if err := w.consumers.Start(g); err != nil {
		return err
	}

	return w.consumers.Start(g)
}

func (w *world) startGoConsumer(binary string) error {
	c, err := w.consumers.StartGo(binary, w.describeGroup(groupGo))
	if err != nil {
		return err
	}
	w.atClose(c.Kill)

	return nil
}

// expected is a committed message that each group has to get.
type expected struct {
	shardKey string
	line     int64 // 0: it has no order
}

// judgeConsumers waits until the groups have caught up, and counts what they got.
func (w *world) judgeConsumers(ctx context.Context, known excuses, result *Result) error {
	var id string
	var row expected
	committed := make(map[string]expected)

	// The rounds have checked that only cancelled messages have the delivery "none".
	rows, _ := w.db.Query(ctx, `SELECT id, shard_key, coalesce(line, 0) FROM txsvc.transactions
		WHERE state = 'committed' AND delivery <> 'none' AND kind <> 'crowd'`)
	// ForEachRow also returns the error of Query.
	_, err := pgx.ForEachRow(rows, []any{&id, &row.shardKey, &row.line}, func() error {
		if known.leftBehind[id] {
			row.line = 0
		}
		committed[id] = row
		return nil
	})
	if err != nil {
		return fmt.Errorf("reading what the consumers have to get: %w", err)
	}

	ids := slices.Collect(maps.Keys(committed))
	deadline := time.Now().Add(settleTimeout)
	for _, name := range consumerGroups {
		for len(w.consumers.Missing(name, ids)) > 0 && time.Now().Before(deadline) {
			time.Sleep(time.Second)
		}

		counts, findings := countConsumed(name, committed, w.consumers.Messages(name))
		result.Consumers = append(result.Consumers, counts)
		for _, finding := range findings {
			result.addFinding("group %s %s", name, finding)
		}
	}

	return nil
}

func countConsumed(
	group string, committed map[string]expected, got []consumers.Message,
) (counts Consumed, findings []string) {
	counts = Consumed{Group: group, Committed: len(committed)}
	seen := make(map[string]bool)
	lines := make(map[[3]string]int64)

	for _, m := range got {
		if seen[m.ID] {
			counts.Repeats++
			continue
		}
		seen[m.ID] = true

		row := committed[m.ID]
		key := [3]string{m.Topic, m.Queue, row.shardKey}
		if row.line > 0 && row.line < lines[key] {
			counts.Inversions++
			findings = append(findings, fmt.Sprintf("got %s after a later message of its key in %s %s",
				m.ID, m.Topic, m.Queue))
		}
		lines[key] = max(lines[key], row.line)
	}

	for _, id := range slices.Sorted(maps.Keys(committed)) {
		if !seen[id] {
			counts.Missed++
			findings = append(findings, "never got "+id)
		}
	}

	return counts, findings
}

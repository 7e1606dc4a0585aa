package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	// cutGap is the time between two transactions of a contender.
	cutGap = 20 * time.Millisecond
	// cutLead is how long the load runs before the span that is lost.
	cutLead = 10 * time.Second
	// cutLinger is how long the contenders have to bring their messages back. The broker asks about half messages every 30 s.
	cutLinger = 70 * time.Second
)

// cutContender is a contender in the comparison of power cuts.
type cutContender struct {
	*contender
	message string // SQL that stores one message with the shard key $1; empty: the contender takes requests
	address string
	before  map[string]int // copies by message id
	cutOff  int
}

// measurePowerCut lets all contenders send to one broker at the same time. When all messages are visible, the broker loses the end
// of its log. The contenders keep running, and the table shows how many committed messages are missing in the end.
func measurePowerCut(ctx context.Context, o options) error {
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	defer b.close()
	list, err := b.preparePowerCut(ctx)
	if err != nil {
		return err
	}
	stopped, err := b.loadAll(ctx, list, cutLead+o.PowerCut)
	if err != nil {
		return err
	}
	for _, c := range list {
		if err := b.drain(ctx, c.contender); err != nil {
			return err
		}
		if c.before, err = b.copies(ctx, c.topic); err != nil {
			return err
		}
	}
	if err := b.cutSince(ctx, stopped.Add(-o.PowerCut), list); err != nil {
		return err
	}
	say("waiting %s for messages to come back", cutLinger)
	pause.For(ctx, cutLinger)
	fmt.Printf("%s\n\nthe broker has lost the last %s of the load\n\n", b.machine(ctx), o.PowerCut)
	return b.writeLosses(ctx, os.Stdout, list)
}

// preparePowerCut starts the stack and the contenders. One process of the service serves all of its ways.
func (b *bench) preparePowerCut(ctx context.Context) (list []*cutContender, err error) {
	if b.dir, err = os.MkdirTemp("", "txsvc-bench-*"); err != nil {
		return nil, fmt.Errorf("making a directory: %w", err)
	}
	b.onClose(func() { _ = os.RemoveAll(b.dir) })
	b.txsvc, b.kinds = filepath.Join(b.dir, "txsvc"), filepath.Join(b.dir, "kinds.yaml")
	config := strings.Replace(string(kinds), "topics:\n", "topics:\n  bench-publish: {}\n", 1)
	if err := errors.Join(os.WriteFile(b.kinds, []byte(config), 0o600), b.build(ctx, b.Root, b.txsvc, "./cmd/txsvc")); err != nil {
		return nil, err
	}
	if b.list, err = choose(b.contenders(), []string{"sql", "ordered", "outbox", "java"}); err != nil {
		return nil, err
	}
	for _, c := range b.list {
		list = append(list, &cutContender{contender: c})
	}
	publish, debezium := b.publishRelay(), b.debeziumRelay()
	list = slices.Insert(list, len(list)-1, &cutContender{contender: publish.contender, message: publish.message})
	list = append(list, &cutContender{contender: debezium.contender, message: debezium.message})
	if err := b.startStack(ctx, map[string]string{"wal_level": "logical"}); err != nil {
		return nil, err
	}
	if err := errors.Join(migrations.Up(ctx, b.databaseURL, migrations.Core, migrations.Example), makeTables(ctx, b.db, b.list), b.makeTopics(ctx)); err != nil {
		return nil, err
	}
	_, err = b.db.Exec(ctx, outboxEvents)
	if err = errors.Join(err, b.mq.Admin().CreateTopic(ctx, publish.topic, queues), b.mq.Admin().CreateTopic(ctx, debezium.topic, queues)); err != nil {
		return nil, err
	}
	b.list = append(b.list, debezium.contender) // so that its process is stopped
	return list, b.startAll(ctx, list)
}

func (b *bench) startAll(ctx context.Context, list []*cutContender) (err error) {
	for i, c := range list {
		if i > 0 && c.build == nil {
			c.address = list[0].address
			continue
		}
		if c.build != nil {
			if err := c.build(ctx); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
		if c.running, err = b.serveOne(ctx, c.contender); err != nil {
			return err
		}
		c.address = c.running.address
	}
	return nil
}

// loadAll commits transactions with all contenders, and returns when it stopped to begin new ones.
func (b *bench) loadAll(ctx context.Context, list []*cutContender, length time.Duration) (stopped time.Time, err error) {
	db, err := pgxpool.New(ctx, b.databaseURL)
	if err != nil {
		return stopped, fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close()
	for _, c := range list { // the first transaction of a JVM takes seconds
		if err := c.commit(ctx, db, 0); err != nil {
			return stopped, fmt.Errorf("%s: %w", c.name, err)
		}
		c.answered++
	}
	var load errgroup.Group
	tick := time.NewTicker(cutGap)
	defer tick.Stop()
	for n := range int(length / cutGap) {
		<-tick.C
		for _, c := range list {
			c.answered++
			load.Go(func() error { return c.commit(ctx, db, n+1) })
		}
	}
	return time.Now(), load.Wait()
}

// commit commits the n-th transaction.
func (c *cutContender) commit(ctx context.Context, db *pgxpool.Pool, n int) error {
	if c.message != "" {
		_, err := db.Exec(ctx, c.message, fmt.Sprint("customer-", n))
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.address+c.path, strings.NewReader(string(c.body(nil, n, c.keys))))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request) //nolint:gosec // loopback
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s answered %s: %s", c.name, response.Status, text)
	}
	return err
}

// cutSince makes the broker lose all that it has stored since that time, and starts it again.
func (b *bench) cutSince(ctx context.Context, since time.Time, list []*cutContender) error {
	offset, err := rig.LogOffsetAt(b.stack, 0, since)
	if err != nil {
		return err
	}
	records, err := rig.CutLog(b.stack, 0, offset)
	if err != nil {
		return err
	}
	lost, _ := remoting.DecodeMessages(records) // the kill may have torn the last record
	for _, c := range list {
		for i := range lost {
			if lost[i].Topic == c.topic {
				c.cutOff++
			}
		}
	}
	return b.stack.Broker(0).Start(ctx)
}

// copies reads a topic, and returns the number of copies of each message id.
func (b *bench) copies(ctx context.Context, topic string) (map[string]int, error) {
	const batch = 32
	copies := make(map[string]int)
	for queue := range queues {
		for offset := int64(0); ; {
			result, err := b.mq.Reader().Pull(ctx, b.brokerName, "bench-reader", topic, queue, offset, batch, 0)
			if err != nil {
				return nil, fmt.Errorf("reading topic %s: %w", topic, err)
			}
			if len(result.Messages) == 0 {
				break
			}
			for i := range result.Messages {
				copies[result.Messages[i].UniqKey()]++
			}
			offset = result.NextOffset
		}
	}
	return copies, nil
}

// writeLosses compares the queues with those before the cut.
func (b *bench) writeLosses(ctx context.Context, w io.Writer, list []*cutContender) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "contender\tcommitted\tvisible before\tcut off\tlost\tdoubled\t")
	for _, c := range list {
		after, err := b.copies(ctx, c.topic)
		if err != nil {
			return err
		}
		lost, doubled := 0, 0
		for id := range c.before {
			if after[id] == 0 {
				lost++
			}
		}
		for id, n := range after {
			doubled += n - min(c.before[id], 1) // a message with a new id is a copy, too
		}
		fmt.Fprintf(t, "%s\t%d\t%d\t%d\t%d\t%d\t\n", c.name, c.answered, len(c.before), c.cutOff, lost, doubled)
	}
	return t.Flush()
}

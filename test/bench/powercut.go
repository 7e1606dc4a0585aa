package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	// cutGap is the time between two transactions of a contender.
	cutGap = 20 * time.Millisecond
	// cutLead is how long the load runs before and after the span that is lost.
	cutLead = 5 * time.Second
	// cutLinger is how long the contenders have to bring their messages back.
	// The broker asks about half messages every 30 s.
	cutLinger = 70 * time.Second
	// saveOffsets is longer than the interval at which the broker saves offsets.
	saveOffsets = 6 * time.Second
	// refusalPause is how long a client waits before it repeats a refused request.
	refusalPause = time.Second
)

// errRefused means that a request has certainly changed nothing.
var errRefused = errors.New("refused")

// The consumer groups of the comparison.
const (
	groupRunning = "running" // stays up
	groupAhead   = "ahead"   // has read the erased messages, and is down during the cut
	groupBehind  = "behind"  // begins to read after the cut
)

// cutContender is a contender in the comparison of power cuts.
type cutContender struct {
	*contender
	message string // SQL that stores one message with the shard key $1; empty: the contender takes requests
	address string
	cutOff  int
	refused atomic.Int64
}

// measurePowerCut lets all contenders send to one broker at the same time. The
// broker loses the same number of messages of each, and the load goes on. The
// table shows how many committed messages each consumer group never got.
func measurePowerCut(ctx context.Context, o options) error {
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	defer b.close()

	list, err := b.preparePowerCut(ctx)
	if err != nil {
		return err
	}
	groups, err := consumers.Launch(b.dir, b.stack.Classpath())
	if err != nil {
		return err
	}
	defer groups.Kill()

	if err := b.startGroups(groups, list, groupRunning, groupAhead); err != nil {
		return err
	}
	if err := b.loadAndCut(ctx, groups, list); err != nil {
		return err
	}
	if err := b.loadAll(ctx, list, cutLead); err != nil {
		return err
	}
	if err := b.startGroups(groups, list, groupAhead, groupBehind); err != nil {
		return err
	}

	logf("waiting %s for messages to come back", cutLinger)
	pause.For(ctx, cutLinger)

	fmt.Printf("%s\n\nthe broker has lost up to %s of the load\n\n", b.machine(ctx), o.PowerCut)
	return b.writeLosses(ctx, os.Stdout, groups, list)
}

func (b *bench) startGroups(groups *consumers.Process, list []*cutContender, names ...string) (err error) {
	var topics []string
	for _, c := range list {
		topics = append(topics, c.topic)
	}

	for _, name := range names {
		err = errors.Join(err, groups.Start(consumers.Group{
			Name:    name,
			Address: b.stack.Nameservers()[0],
			Topics:  topics,
		}))
	}
	return err
}

// loadAndCut runs the load twice, and erases the messages of the second time. With
// SYNC_FLUSH, it erases only what may not have been on the disk when the load ended.
func (b *bench) loadAndCut(ctx context.Context, groups *consumers.Process, list []*cutContender) (err error) {
	var kept int64
	for _, length := range []time.Duration{cutLead, b.PowerCut} {
		pause.For(ctx, saveOffsets) // the broker also writes down which half messages have ended
		if kept, err = rig.LogEnd(b.stack, 0); err != nil {
			return err
		}

		err = b.loadAll(ctx, list, length)
		for _, c := range list {
			err = errors.Join(err, b.drain(ctx, c.contender))
		}
		if err != nil {
			return err
		}
	}

	if b.SyncFlush {
		if kept, err = rig.FlushedLogEnd(b.stack, 0); err != nil {
			return err
		}
	}

	pause.For(ctx, time.Second)
	if err := groups.Stop(groupAhead); err != nil {
		return err
	}
	pause.For(ctx, saveOffsets)

	return b.cutAt(kept, list)
}

// preparePowerCut starts the stack and the contenders. One process of the
// service serves all of its ways.
func (b *bench) preparePowerCut(ctx context.Context) (list []*cutContender, err error) {
	b.Replicas = 1 // two engines of Debezium cannot share a replication slot
	if err := b.prepareService(ctx); err != nil {
		return nil, err
	}

	config := strings.Replace(string(kinds), "topics:\n", "topics:\n  bench-publish: {}\n", 1)
	if err := os.WriteFile(b.kinds, []byte(config), 0o600); err != nil {
		return nil, fmt.Errorf("writing the kinds: %w", err)
	}

	b.list, err = choose(b.contenders(), []string{"sql", "ordered", "outbox", "tuned"})
	if err != nil {
		return nil, err
	}
	for _, c := range b.list {
		list = append(list, &cutContender{contender: c})
	}

	publish := b.publishRelay()
	debezium := b.debeziumRelay()
	list = slices.Insert(list, len(list)-1, &cutContender{contender: publish.contender, message: publish.message})
	list = append(list, &cutContender{contender: debezium.contender, message: debezium.message})

	if err := b.startStack(ctx, map[string]string{"wal_level": "logical"}); err != nil {
		return nil, err
	}
	err = errors.Join(
		migrations.Up(ctx, b.databaseURL, migrations.Core, migrations.Example),
		makeTables(ctx, b.db, b.list),
		b.makeTopics(ctx),
	)
	if err != nil {
		return nil, err
	}

	_, err = b.db.Exec(ctx, outboxEvents)
	err = errors.Join(
		err,
		b.mq.Admin().CreateTopic(ctx, publish.topic, queues),
		b.mq.Admin().CreateTopic(ctx, debezium.topic, queues),
	)
	if err != nil {
		return nil, err
	}

	return list, b.startAll(ctx, list)
}

func (b *bench) startAll(ctx context.Context, list []*cutContender) error {
	for _, c := range list {
		if c.build != nil {
			if err := c.build(ctx); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}

		if err := b.attach(ctx, c.contender); err != nil {
			return err
		}
		c.address = c.running.Address
	}

	return nil
}

// loadAll commits transactions with all contenders.
func (b *bench) loadAll(ctx context.Context, list []*cutContender, length time.Duration) error {
	db, err := pgxpool.New(ctx, b.databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close()

	for _, c := range list { // the first transaction of a JVM takes seconds
		if err := c.commitUntilAccepted(ctx, db, 0); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		c.answered++
	}

	var load errgroup.Group
	tick := time.NewTicker(cutGap)
	defer tick.Stop()

	for n := range int(length/cutGap) - 1 {
		<-tick.C
		for _, c := range list {
			c.answered++
			load.Go(func() error { return c.commitUntilAccepted(ctx, db, n+1) })
		}
	}

	return load.Wait()
}

// commitUntilAccepted repeats only refused requests. Any other failed request may
// have committed, and its extra message would hide a lost one.
func (c *cutContender) commitUntilAccepted(ctx context.Context, db *pgxpool.Pool, n int) error {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	for {
		err := c.commit(ctx, db, n)
		if !errors.Is(err, errRefused) {
			return err
		}

		c.refused.Add(1)
		if !pause.For(ctx, refusalPause) {
			return err
		}
	}
}

// commit commits the n-th transaction.
func (c *cutContender) commit(ctx context.Context, db *pgxpool.Pool, n int) error {
	if c.message != "" {
		_, err := db.Exec(ctx, c.message, fmt.Sprint("customer-", n))
		return err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.address+c.path,
		bytes.NewReader(c.appendBody(nil, n)))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+c.apiKey)

	response, err := http.DefaultClient.Do(request) //nolint:gosec // loopback
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err == nil && isRefusal(response.StatusCode, text) {
		return fmt.Errorf("%s %w with %s: %s", c.name, errRefused, response.Status, text)
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s answered %s: %s", c.name, response.Status, text)
	}

	return err
}

// isRefusal recognizes txsvc's 503, and the empty 500 of a Java contender whose
// half message has failed.
func isRefusal(status int, body []byte) bool {
	return status == http.StatusServiceUnavailable || status == http.StatusInternalServerError && len(body) == 0
}

// cutAt makes the broker lose its log from an offset on, and starts it again.
func (b *bench) cutAt(offset int64, list []*cutContender) error {
	lost, err := rig.CutLog(b.stack, 0, offset)
	if err != nil {
		return err
	}

	for _, c := range list {
		for i := range lost {
			if lost[i].Topic == c.topic {
				c.cutOff++
			}
		}
	}

	return rig.Start(b.stack.Broker(0))
}

// copies reads a topic, and returns the number of copies of each message id.
func (b *bench) copies(ctx context.Context, topic string) (consumers.Tally, error) {
	copies := make(consumers.Tally)
	for id := range queues {
		q := rig.Queue{Topic: topic, Broker: b.brokerName, ID: id}
		if _, err := q.Read(ctx, b.mq, 0, func(m *remoting.Message) { copies[m.UniqKey()]++ }); err != nil {
			return nil, err
		}
	}

	return copies, nil
}

// writeLosses compares what the groups got with the commits.
func (b *bench) writeLosses(ctx context.Context, w io.Writer, groups *consumers.Process, list []*cutContender) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "contender\trefused\tcommitted\terased\tdoubled in the queue\tnever got: running\tahead\tbehind\t")

	for _, c := range list {
		copies, err := b.copies(ctx, c.topic)
		if err != nil {
			return err
		}
		fmt.Fprintf(t, "%s\t%d\t%d\t%d\t%d\t", c.name, c.refused.Load(), c.answered, c.cutOff, copies.Repeats())

		for _, name := range []string{groupRunning, groupAhead, groupBehind} {
			got := slices.DeleteFunc(groups.Messages(name), func(m consumers.Message) bool { return m.Topic != c.topic })
			fmt.Fprintf(t, "%d\t", c.answered-len(consumers.Count(got)))
		}
		fmt.Fprintln(t)
	}

	return t.Flush()
}

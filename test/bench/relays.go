package main

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// debeziumVersion is that of the engine, of the connector and of the event router.
const debeziumVersion = "3.8.0.Final"

// outboxEvents creates the table that Debezium reads.
const outboxEvents = `CREATE TABLE bench.outboxevent (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
	aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload text)`

// relay is a contender that sends the messages that transactions leave for it
// in the database.
type relay struct {
	*contender
	message      string // SQL that stores one message with the shard key $1
	backlog      string // SQL that stores $1 messages
	ready        func(ctx context.Context) error
	awaitAllSent func(ctx context.Context) error // returns when no message waits
}

func isRelay(name string) bool { return name == "publish" || name == "debezium" }

const (
	// backlogKeys is SQL for the shard key of the n-th message of a backlog. It
	// yields defaultKeys different keys.
	backlogKeys = `('customer-' || n % 10000)`
	// messageText is SQL for a message's body, with placeholders for its number
	// and its key.
	messageText = `jsonb_build_object('n', %s, 'customer', %s::text, 'text', 'two of tea, one cup; ring twice')::text`
)

// publishBacklog publishes $1 messages.
var publishBacklog = `SELECT count(txsvc.publish('bench-publish', ` + backlogKeys + `, ` +
	fmt.Sprintf(messageText, "n", backlogKeys) + `)) FROM generate_series(1, $1::int) AS n`

// publishRelay returns the relay in which transactions call txsvc.publish, and
// the service sends the messages.
func (b *bench) publishRelay() *relay {
	r := &relay{
		contender: &contender{
			name:        "publish",
			description: "messages that are published in SQL",
			topic:       "bench-publish",
			start:       b.service("native"),
		},
	}
	r.path = "/v1/notes"
	r.fields = appendNote
	r.keys = defaultKeys

	r.message = `SELECT txsvc.publish('bench-publish', $1, ` + fmt.Sprintf(messageText, "7", "$1") + `)`
	r.backlog = publishBacklog
	r.ready = func(ctx context.Context) error { return b.awaitTrue(ctx, `SELECT EXISTS (SELECT FROM txsvc.topics)`) }
	r.awaitAllSent = func(ctx context.Context) error {
		return b.awaitTrue(ctx, `SELECT NOT EXISTS (SELECT FROM txsvc.published)`)
	}

	return r
}

// debeziumRelay is Debezium's engine with an outbox table.
func (b *bench) debeziumRelay() *relay {
	classpath := ""
	r := &relay{contender: &contender{
		name:        "debezium",
		description: "Debezium's engine with the outbox event router, and RocketMQ's producer in Java",
		topic:       "bench-debezium",
		build: func(ctx context.Context) (err error) {
			classpath, err = devstack.Classpath(ctx, "bench-debezium-"+debeziumVersion+"-"+rig.BaselineVersion,
				func(step string) { logf("%s", step) },
				devstack.Artifact{Group: "io.debezium", Name: "debezium-embedded", Version: debeziumVersion},
				devstack.Artifact{Group: "io.debezium", Name: "debezium-connector-postgres", Version: debeziumVersion},
				devstack.Artifact{
					Group:   "org.apache.rocketmq",
					Name:    "rocketmq-client",
					Version: rig.BaselineVersion,
				})
			return err
		},
		start: func(address string) (command, error) { return b.startDebezium(address, classpath) },
	}}

	r.message = `INSERT INTO bench.outboxevent (aggregatetype, aggregateid, type, payload) ` +
		`VALUES ('notes', $1, 'made', ` + fmt.Sprintf(messageText, "7", "$1") + `)`
	r.backlog = `INSERT INTO bench.outboxevent (aggregatetype, aggregateid, type, payload)
		SELECT 'notes', ` + backlogKeys + `, 'made', ` + fmt.Sprintf(messageText, "n", backlogKeys) +
		` FROM generate_series(1, $1::int) AS n`
	r.ready = func(context.Context) error { return nil }

	r.awaitAllSent = func(ctx context.Context) error {
		var all int
		if err := b.db.QueryRow(ctx, `SELECT count(*) FROM bench.outboxevent`).Scan(&all); err != nil {
			return fmt.Errorf("counting events: %w", err)
		}

		var err error
		for visible := 0; visible < all; pause.For(ctx, 20*time.Millisecond) {
			if visible, err = b.visible(ctx, r.topic); err != nil {
				return err
			}
		}

		return nil
	}

	return r
}

func (b *bench) startDebezium(address, classpath string) (command, error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return command{}, fmt.Errorf("the address: %w", err)
	}

	database, err := url.Parse(b.databaseURL)
	if err != nil {
		return command{}, fmt.Errorf("the database's URL: %w", err)
	}
	password, _ := database.User.Password()

	return command{args: []string{
		"java",
		"-Xms512m",
		"-Xmx512m",
		"-Duser.home=" + b.dir,
		"-cp",
		classpath,
		filepath.Join(b.Root, "test/bench/java/Debezium.java"),
		port,
		b.nameserver,
		database.Hostname(),
		database.Port(),
		database.Path[1:],
		database.User.Username(),
		password,
		b.dir,
	}}, nil
}

// awaitTrue waits until the query returns true.
func (b *bench) awaitTrue(ctx context.Context, query string) error {
	for is := false; !is; pause.For(ctx, 20*time.Millisecond) {
		if err := b.db.QueryRow(ctx, query).Scan(&is); err != nil {
			return fmt.Errorf("asking the database: %w", err)
		}
	}
	return nil
}

// storeBacklog stores n messages in the database, in transactions of the given size.
func (b *bench) storeBacklog(ctx context.Context, sql string, n, each int) error {
	// A server that has run for a while reuses the files of its log. A new one
	// creates each file, and all commits wait meanwhile.
	if _, err := b.db.Exec(ctx, "checkpoint"); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}

	logf("publishing %d messages", n)
	for left := n; left > 0; left -= each {
		if _, err := b.db.Exec(ctx, sql, min(left, each)); err != nil {
			return fmt.Errorf("publishing a backlog: %w", err)
		}
	}

	return nil
}

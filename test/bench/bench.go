package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/rig"
)

//go:embed kinds.yaml
var kinds []byte

// queues is the number of queues of each topic.
const queues = 8

// adminGroup is the producer group of the benchmark's own clients.
const adminGroup = "bench-admin"

// settleTimeout is how long the final verification waits for pending rows to be
// delivered.
const settleTimeout = 2 * time.Minute

// postgresConfig avoids checkpoints during measurements. bench.takeTurn forces a
// checkpoint before each measurement instead.
var postgresConfig = map[string]string{
	"max_wal_size":       "16GB",
	"checkpoint_timeout": "1h",
	"max_connections":    "800", // enough for the pools of all contenders, or of the most replicas
}

// javaOptions gives the broker a young generation that is large enough for the
// load, as docs/operations.md recommends.
var javaOptions = []string{"-Xmx512m", "-Xms512m", "-Xmn256m"}

// bench is a run of the benchmark.
type bench struct {
	options
	dir              string // temporary directory for everything
	logDir           string // for the logs of contenders; empty: dir
	txsvc, handler   string // binaries
	kinds            string // the service's configuration file
	stack            *devstack.Stack
	primary, standby *rig.Server       // nil unless a measurement needs a standby
	syncBroker       *devstack.Process // see -equal-safety
	databaseURL      string
	nameserver       string
	javaClasspath    string
	brokerName       string
	isBrokerWarm     bool
	apiKey           string
	db               *pgx.Conn
	mq               *remoting.Client
	audit            *verify.Audit
	kept             answerBuffer
	list             []*contender
	processes        map[string]*process // by their commands; see attach
	profiles         []string            // names of files
	againstURL       string              // the database of the build that -against names
	closers          []func()
}

func run(ctx context.Context, o options) (*results, error) {
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	defer b.close()

	if err := b.prepare(ctx); err != nil {
		return nil, err
	}

	r := &results{Options: o, Machine: b.machine(ctx), Began: time.Now().UTC()}
	if err := b.closedLoop(ctx); err != nil {
		return nil, err
	}
	if err := errors.Join(b.openLoop(ctx), b.mergeProfiles(ctx)); err != nil {
		return nil, err
	}

	if err := b.delayedLoop(ctx); err != nil {
		return nil, err
	}

	b.stopAll()
	if err := b.verify(ctx); err != nil {
		return nil, err
	}

	r.Took = time.Since(r.Began).Seconds()
	r.add(b.list)
	return r, nil
}

func logf(format string, args ...any) { fmt.Fprintf(os.Stderr, "bench: "+format+"\n", args...) }

func (b *bench) onClose(f func()) { b.closers = append(b.closers, f) }

func (b *bench) close() {
	b.stopAll()
	for _, closer := range slices.Backward(b.closers) {
		closer()
	}
}

// prepare builds the programs, starts the stack, and creates tables and topics.
func (b *bench) prepare(ctx context.Context) (err error) {
	b.dir, err = os.MkdirTemp("", "txsvc-bench-*")
	if err != nil {
		return fmt.Errorf("making a directory: %w", err)
	}
	b.onClose(func() { _ = os.RemoveAll(b.dir) })

	b.txsvc = filepath.Join(b.dir, "txsvc")
	b.handler = filepath.Join(b.dir, "handler")
	b.kinds = filepath.Join(b.dir, "kinds.yaml")
	if err := os.WriteFile(b.kinds, kinds, 0o600); err != nil {
		return fmt.Errorf("writing the kinds: %w", err)
	}

	b.list, err = choose(b.contenders(), splitNames(b.Only))
	if err != nil {
		return err
	}

	service := "./cmd/txsvc"
	if b.Profile != "" {
		service = profiled
	}
	err = errors.Join(
		b.build(ctx, b.Root, b.txsvc, service),
		b.build(ctx, b.Root, b.handler, "./test/bench/handler"),
	)
	if err != nil {
		return err
	}

	for _, c := range b.list {
		if c.build != nil {
			if err := c.build(ctx); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}

	if err := b.startStack(ctx, nil); err != nil {
		return err
	}
	err = errors.Join(
		migrations.Up(ctx, b.databaseURL, migrations.Core, migrations.Example),
		makeTables(ctx, b.db, b.list),
		b.fill(ctx),
	)
	if err != nil {
		return err
	}

	if b.EqualSafety {
		if err := b.startSyncBroker(ctx); err != nil {
			return err
		}
	}
	if b.SyncStandby {
		if err := b.startSyncStandby(ctx); err != nil {
			return err
		}
	}
	if err := b.makeTopics(ctx); err != nil {
		return err
	}

	if b.Against != "" {
		b.NoVerify = true // both builds send to the same topics
		if err := b.prepareAgainst(ctx); err != nil {
			return err
		}
	}

	return b.startAudit(ctx)
}

// build builds a Go program of the module in dir. It is always without the race
// detector, even if a test of this package runs with it.
func (b *bench) build(ctx context.Context, dir, binary, program string) error {
	return rig.Build(ctx, dir, binary, program, "-race=false")
}

// startStack starts PostgreSQL, with further settings, and RocketMQ.
func (b *bench) startStack(ctx context.Context, settings map[string]string) error {
	config := maps.Clone(postgresConfig)
	maps.Copy(config, settings)

	return b.startStackWith(ctx, devstack.Options{
		PostgresConfig: config,
		BrokerConfig:   map[string]string{"flushDiskType": b.flushDiskType()},
		JavaOptions:    javaOptions,
	})
}

func (b *bench) flushDiskType() string {
	if b.SyncFlush {
		return "SYNC_FLUSH"
	}
	return "ASYNC_FLUSH" // RocketMQ's default
}

// startStackWith adds the options that all measurements share, and starts the stack.
func (b *bench) startStackWith(ctx context.Context, o devstack.Options) (err error) {
	o.Dir = filepath.Join(b.dir, "stack")
	o.Progress = func(step string) { logf("%s", step) }
	o.ClassArchive = true
	o.RocketMQVersion = rig.BaselineVersion

	b.stack, err = devstack.Start(ctx, o)
	if err != nil {
		return err
	}

	b.onClose(b.stack.Kill)
	b.databaseURL = b.stack.DatabaseURL()
	b.nameserver = b.stack.Nameservers()[0]

	b.db, err = pgx.Connect(ctx, b.databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	b.onClose(func() { _ = b.db.Close(context.WithoutCancel(ctx)) })

	b.mq, err = rig.Connect(ctx, b.stack.Nameservers(), adminGroup)
	if err != nil {
		return fmt.Errorf("connecting to the brokers: %w", err)
	}
	b.onClose(func() { _ = b.mq.Close(context.WithoutCancel(ctx)) })

	return nil
}

func (b *bench) makeTopics(ctx context.Context) error {
	made := map[string]bool{}
	for _, c := range b.contenders() { // all of them, because the service's configuration names each topic
		if c.topic == "" || made[c.topic] {
			continue
		}

		made[c.topic] = true
		if err := b.makeTopic(ctx, c); err != nil {
			return fmt.Errorf("making the topic %s: %w", c.topic, err)
		}
	}

	return nil
}

func (b *bench) startAudit(ctx context.Context) (err error) {
	var sorts []verify.Audited
	for _, c := range b.list {
		if c.topic != "" {
			sorts = append(sorts, verify.Audited{Kind: c.kind, Topic: c.topic, Table: c.table, Ordered: c.ordered})
		}
	}

	stack := verify.Stack{DatabaseURL: b.databaseURL, Broker: verify.Broker{Nameservers: b.stack.Nameservers()}}
	b.audit, err = verify.StartAudit(ctx, stack, settleTimeout, sorts...)
	if err != nil {
		return err
	}
	b.onClose(b.audit.Close)

	return nil
}

// closedLoop measures throughput. Each round has another order, so that no
// contender always follows the same one.
func (b *bench) closedLoop(ctx context.Context) error {
	if b.Cold > 0 {
		for _, c := range b.list {
			if err := b.warmUp(ctx, c); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			if err := b.takeAgainst(ctx, c, max(b.Warm, b.Cold)); err != nil {
				return err
			}
			c.against = nil // that turn has only warmed the other build
		}
	}

	for round := range b.Rounds {
		for _, c := range b.shuffled() {
			t, err := b.takeTurn(ctx, c, 0, b.Warm)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}

			if b.SyncStandby {
				c.against = append(c.against, t)
				if t, err = b.takeTurnWithStandby(ctx, c); err != nil {
					return fmt.Errorf("%s with the standby: %w", c.name, err)
				}
			}
			c.turns = append(c.turns, t)
			logTurn(fmt.Sprint("round ", round+1), c, t)

			if err := b.takeAgainst(ctx, c, b.Warm); err != nil {
				return err
			}
		}
	}

	return nil
}

func (b *bench) shuffled() []*contender {
	list := slices.Clone(b.list)
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })

	return list
}

func logTurn(phase string, c *contender, t turn) {
	logf("%s: %-8s %6.0f/s  p99 %6.1f ms  µs: service %4.0f  postgres %4.0f  broker %4.0f  generator %3.0f  "+
		"WAL %5.0f B  behind %d  errors %d",
		phase, c.name, t.PerSecond, t.P99, t.Service, t.Postgres, t.Broker, t.Generator, t.WAL, t.Behind, t.Errors)
}

// openLoop measures latency at fractions of the throughput that each contender
// reached in the closed loop.
func (b *bench) openLoop(ctx context.Context) error {
	for _, text := range splitNames(b.Rates) {
		part, err := strconv.ParseFloat(text, 64)
		if err != nil || part <= 0 {
			return fmt.Errorf("-rates: %q is not a positive number", text)
		}

		for round := range b.OpenRounds {
			for _, c := range b.shuffled() {
				t, err := b.takeTurn(ctx, c, part*median(c.closed(), turn.perSecond), b.Warm)
				if err != nil {
					return fmt.Errorf("%s at %s of its capacity: %w", c.name, text, err)
				}

				t.Part = part
				c.turns = append(c.turns, t)
				logf("at %s, round %d: %-8s %6.0f/s  p50 %5.1f  p99 %6.1f  p99.9 %6.1f ms  errors %d",
					text, round+1, c.name, t.PerSecond, t.P50, t.P99, t.P999, t.Errors)
			}
		}
	}

	return nil
}

// verify compares the answers, rows and messages of all turns.
func (b *bench) verify(ctx context.Context) error {
	if b.NoVerify {
		return nil
	}

	logf("comparing answers, rows and messages")
	found, err := b.audit.Check(ctx, b.Linger)
	if err != nil {
		return fmt.Errorf("the run could not be verified: %w", err)
	}

	for _, c := range b.list {
		switch {
		case c.kind != "":
			c.found = found[c.kind]
		case c.topic != "":
			c.found = found[c.topic]
			c.found.Answered = c.answered
		default:
			c.found, err = b.count(ctx, c)
			if err != nil {
				return err
			}
		}
	}

	return nil
}

// count checks a contender without messages: its table has to have a row for
// each answer.
func (b *bench) count(ctx context.Context, c *contender) (*verify.Findings, error) {
	f := &verify.Findings{Answered: c.answered, Classes: map[string]int{}}
	if err := b.db.QueryRow(ctx, "select count(*) from "+c.table).Scan(&f.Committed); err != nil {
		return nil, fmt.Errorf("counting the rows of %s: %w", c.name, err)
	}

	if f.Committed < f.Answered {
		f.Classes["committed_without_row"] = f.Answered - f.Committed
	}

	return f, nil
}

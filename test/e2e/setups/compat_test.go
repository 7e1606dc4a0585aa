//go:build long

package setups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var (
	rocketMQVersions = []string{"4.9.7", "5.1.4", "5.3.3", "5.4.0", "5.5.0", "5.5.1"}
	postgresVersions = []string{"14.20", "15.15", "16.11", "17.7", devstack.PostgresVersion, repackVersion}
)

const (
	compatTransactions = 20_000
	compatTopic        = "compat"
	compatKinds        = `
topics: {compat: {ordered: true}}
kinds:
  order.create: {path: /v1/orders, topic: compat, ordered: false, tag: created, fixed_tag: false, local: {handler: orders}}
  ordered: {topic: compat, ordered: true, fixed_tag: false, local: {sql: "%[1]s"}}
  fallback: {topic: compat, ordered: false, fallback: outbox, fixed_tag: false, local: {sql: "%[1]s"}}
  outbox: {topic: compat, ordered: false, delivery: outbox, fixed_tag: false, local: {sql: "%[1]s"}}
`
)

// TestCompatibility runs the same trial on each pair of versions and on each
// setup of brokers. `make compat` runs it, and writes the results to
// docs/compatibility.md. The pairs of the oldest and newest versions have "ends"
// in their names.
func TestCompatibility(t *testing.T) {
	page := newCompatPage(t)
	run := func(name, setup string, o devstack.Options, start func(*testing.T, devstack.Options) *site) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var committed uint64
			defer func() { page.record(t, o, setup, committed) }()

			o.BrokerConfig = maps.Clone(servicetest.Impatient)
			o.BrokerConfig["transactionCheckMax"] = "1000"
			committed = start(t, o).runTrial(t)
		})
	}

	for _, setup := range brokerSetups {
		run("setup-"+setup.name, setup.about, devstack.Options{
			RocketMQVersion: setup.version,
			PostgresVersion: devstack.PostgresVersion,
			TimerSlack:      50 * time.Microsecond, // replication polls, so late timers would slow it down
		}, setup.start)
	}

	run("setup-repack", "one broker; `REPACK (CONCURRENTLY)` on txsvc's tables",
		devstack.Options{PostgresVersion: repackVersion}, repackingSite)

	for _, mq := range rocketMQVersions {
		for _, pg := range postgresVersions {
			name := mq + "-" + pg
			if isAtEnd(rocketMQVersions, mq) && isAtEnd(postgresVersions, pg) {
				name = "ends-" + name
			}
			run(name, "one broker", devstack.Options{RocketMQVersion: mq, PostgresVersion: pg}, plainSite)
		}
	}
}

func isAtEnd(versions []string, version string) bool {
	return version == versions[0] || version == versions[len(versions)-1]
}

// site is a running stack, with the settings and hooks that the test needs for
// its setup of brokers.
type site struct {
	stack        *devstack.Stack
	broker       string                 // name of the broker that gets the topic
	reader       verify.Broker          // how package verify connects to the broker
	settings     []string               // environment variables of the service
	onTopicReady func(*servicetest.Env) // runs when the topic exists
	onLoad       func(*servicetest.Env) // runs under load, while deliveries of dead replicas are pending
	breakBroker  func()                 // causes a broker failure from which the stack recovers
}

func newSite(t *testing.T, stack *devstack.Stack) *site {
	return &site{
		stack:        stack,
		broker:       devstack.BrokerName(0),
		reader:       verify.Broker{Nameservers: stack.Nameservers()},
		onTopicReady: func(*servicetest.Env) {},
		onLoad:       func(*servicetest.Env) {},
		breakBroker: func() {
			stack.Broker(0).Kill()
			e2e.StartAgain(t, stack.Broker(0))
		},
	}
}

// open migrates the database, and creates the topic.
func (s *site) open(t *testing.T) *servicetest.Env {
	t.Helper()
	e := &servicetest.Env{
		T:           t,
		DatabaseURL: s.stack.DatabaseURL(),
		Nameservers: s.stack.Nameservers(),
		Group:       "compat",
		Topic:       compatTopic,
		Transport:   "native",
	}

	if err := migrations.Up(t.Context(), e.DatabaseURL, migrations.Core, migrations.Example); err != nil {
		t.Fatal(err)
	}
	e.Connect(remoting.Config{AccessKey: s.reader.AccessKey, SecretKey: s.reader.SecretKey})
	if _, err := e.DB.Exec(t.Context(), `CREATE TABLE notes (id text PRIMARY KEY, n bigint CHECK (n >= 0))`); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(compatKinds,
		`INSERT INTO notes VALUES (@id, (@payload->>'n')::bigint) RETURNING n`))

	share := remoting.QueueData{
		Broker: s.broker,
		Read:   servicetest.Queues,
		Write:  servicetest.Queues,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	await.Success(t, servicetest.ReadyTimeout, func() error {
		return e.MQ.Admin().ChangeTopic(t.Context(), e.Topic, share)
	})
	await.Success(t, servicetest.ReadyTimeout, func() error {
		_, err := e.ReadTopic()
		return err
	})

	s.onTopicReady(e)
	return e
}

// runTrial puts the site under load, kills a replica at each point of a transaction,
// and then the broker and PostgreSQL. The check of `txsvc verify` must prove
// all promises. It returns the number of committed transactions.
func (s *site) runTrial(t *testing.T) uint64 {
	e := s.open(t)
	survivor := e.Start(s.settings...).Ready()

	stack := verify.Stack{URLs: []string{survivor.URL}, DatabaseURL: e.DatabaseURL, Broker: s.reader}
	kinds := []verify.KindLoad{{Name: "order.create"}}
	for _, name := range []string{"ordered", "fallback", "outbox"} {
		kinds = append(kinds, verify.KindLoad{Name: name, Payload: `{"n": {{n}}}`, Rejected: `{"n": -1{{n}}}`})
	}
	run, err := verify.Start(t.Context(), stack,
		verify.Load{Kinds: kinds, Duration: 10 * time.Minute, Concurrency: 64, Shares: verify.DefaultShares()},
		verify.Options{Linger: 3 * time.Second}) // three rounds of check-backs
	if err != nil {
		t.Fatal(err)
	}
	defer run.Close()

	loading, stop := context.WithCancel(t.Context())
	var load errgroup.Group
	load.Go(func() error { return run.Load(loading) })
	defer func() {
		stop()
		_ = load.Wait()
	}()

	awaitCommitted := func(n int) {
		await.True(t, 5*time.Minute, fmt.Sprint(n, " transactions"), func() bool {
			return int(run.Progress().Done) >= n && countCommitted(e) >= n
		})
	}

	awaitCommitted(compatTransactions / 10)
	for _, point := range []string{"half-sent", "local", "committed", "end-sent", "end-answered", "relay-sent"} {
		dying := e.Start(append(slices.Clone(s.settings), "TXSVC_FAILPOINT="+point+"@1")...)
		if err := run.SetURLs([]string{survivor.URL, dying.URL}); err != nil {
			t.Fatal(err)
		}
		dying.AwaitDeath()
	}
	if err := run.SetURLs(stack.URLs); err != nil {
		t.Fatal(err)
	}

	s.onLoad(e)
	s.breakBroker()
	awaitCommitted(countCommitted(e) + compatTransactions/10)

	if err := s.stack.Postgres().StopImmediate(t.Context()); err != nil {
		t.Fatal(err)
	}
	e2e.StartAgain(t, s.stack.Postgres())

	awaitCommitted(max(compatTransactions, int(run.Progress().Done)))
	stop()
	if err := load.Wait(); err != nil {
		t.Fatal(err)
	}

	report, err := run.Check(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if report.Verdict != verify.Proved {
		_ = report.WriteText(t.Output())
		t.Errorf("got the verdict %s, want %s", report.Verdict, verify.Proved)
	}

	checkPublishing(t, stack, "sql", 300)
	return report.Committed
}

// checkPublishing publishes messages in SQL, and compares them with the queues.
func checkPublishing(t *testing.T, stack verify.Stack, run string, count int) {
	published, err := verify.Publish(t.Context(), stack,
		verify.PublishLoad{Run: run, Sessions: 4, Count: count, Keys: 20, Triggers: true}, verify.Options{})
	if err != nil || published.Verdict != verify.Proved {
		t.Errorf("published in SQL: got %+v, %v, want %s", published, err, verify.Proved)
	}
}

// countCommitted returns the number of committed rows. It retries, because the
// database may have restarted.
func countCommitted(e *servicetest.Env) (n int) {
	await.Success(e.T, servicetest.ReadyTimeout, func() error {
		return e.DB.QueryRow(e.T.Context(), `SELECT count(*) FROM txsvc.transactions WHERE state = 'committed'`).Scan(&n)
	})
	return n
}

package servicetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"uuid"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Queues is the number of queues in the topic of an environment.
const Queues = 4

// Env is the environment of one test: its own database, topic, producer group
// and configuration.
type Env struct {
	T           *testing.T
	DatabaseURL string
	Nameservers []string
	Group       string
	Topic       string
	Config      string
	Transport   string
	Timing      txn.Timing // of the services that start later; zero: the product's
	AllowCopies bool       // a message may be visible more than once
	Binary      string     // empty: the binary of cmd/txsvc
	MQ          *remoting.Client
	DB          *pgxpool.Pool

	role string // of the service in an unusual database
}

// NewEnv returns an environment on the shared stack.
func NewEnv(t *testing.T) *Env {
	t.Helper()
	return NewEnvOn(t, stacktest.NewMigrated(t), stacktest.Shared(t).Nameservers)
}

// NewEnvMigrating returns an environment on a database that still has to be migrated.
func NewEnvMigrating(t *testing.T, databaseURL string, nameservers []string) *Env {
	t.Helper()
	if err := migrations.Up(t.Context(), databaseURL, migrations.Core, migrations.Example); err != nil {
		t.Fatal(err)
	}
	return NewEnvOn(t, databaseURL, nameservers)
}

// NewLentEnv returns an environment with brokers that this test may break.
// Tests with equal options take turns on one stack. To keep the number of
// stacks small, pass no options or only BrokerConfig: Impatient.
func NewLentEnv(t *testing.T, o devstack.Options) (*Env, *devstack.Stack) {
	t.Helper()
	stack, url := stacktest.Lent(t, o)
	return NewEnvOn(t, url, stack.Nameservers()), stack
}

// NewPrivateEnv returns an environment with new brokers for this test alone.
func NewPrivateEnv(t *testing.T, o devstack.Options) (*Env, *devstack.Stack) {
	t.Helper()
	stack := stacktest.Private(t, o)
	return NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers()), stack
}

// NewLentDatabaseEnv returns an environment with a database server that this
// test may break, and with these name servers.
func NewLentDatabaseEnv(t *testing.T, nameservers []string) (*Env, *devstack.Process) {
	t.Helper()
	stack, url := stacktest.Lent(t, devstack.Options{DatabaseOnly: true})
	return NewEnvOn(t, url, nameservers), stack.Postgres()
}

// NewEnvOn returns an environment on a migrated database and these brokers.
func NewEnvOn(t *testing.T, databaseURL string, nameservers []string) *Env {
	t.Helper()

	invariants.CheckAfter(t, databaseURL)

	name := "t" + strings.ReplaceAll(uuid.New().String(), "-", "")[:12]
	e := &Env{
		T:           t,
		DatabaseURL: databaseURL,
		Nameservers: nameservers,
		Group:       "g-" + name,
		Topic:       "orders-" + name,
		Transport:   "native",
		Timing:      patientTiming(),
	}

	e.Connect(remoting.Config{})
	if wantsUnusualDatabase() {
		e.makeUnusual()
	}

	if err := e.MQ.Admin().CreateTopic(t.Context(), e.Topic, Queues); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create:
    path: /v1/orders
    topic: %[1]s
    tag: created
    local: {handler: orders}
  payment.capture:
    topic: %[1]s
    local:
      sql: |
        INSERT INTO payments (id, order_id, amount_minor, currency)
        VALUES (@id, @payload->>'order_id', (@payload->'amount_minor')::bigint, @payload->>'currency')
        RETURNING id, amount_minor
  slow:
    topic: %[1]s
    timeout: 20s
    local:
      sql: |
        SELECT pg_advisory_xact_lock(hashtext(@shard_key))
`, e.Topic))

	return e
}

// Connect opens the connections with which the test itself looks at the
// database and the brokers.
func (e *Env) Connect(reader remoting.Config) {
	e.T.Helper()

	t := e.T
	ctx := e.T.Context()

	var err error
	e.DB, err = pgxpool.New(ctx, e.DatabaseURL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.DB.Close)

	reader.Nameservers = e.Nameservers
	reader.Group = "reader-" + e.Group
	reader.DialTimeout = ReadyTimeout
	reader.ReplyTimeout = ReadyTimeout // a broker that has just started answers slowly on a busy machine

	e.MQ, err = remoting.New(reader)
	if err != nil {
		t.Fatal(err)
	}
	if err := e.MQ.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.MQ.Close(context.Background()) })
}

// WriteConfig writes a configuration file, and returns its path.
func (e *Env) WriteConfig(text string) string {
	path := filepath.Join(e.T.TempDir(), "txsvc.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		e.T.Fatal(err)
	}
	return path
}

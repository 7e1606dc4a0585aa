// Package stacktest gives tests a real PostgreSQL and a real RocketMQ. It uses the stack that the environment variable
// TXSVC_TEST_STACK describes (command withstack sets it). If the variable is not set, it starts a stack when the first test needs
// one, and removes it when the test binary ends.
//
// A package that uses it needs this function:
//
//	func TestMain(m *testing.M) { stacktest.With(m).Run() }
//
// or, with goleak, goleak.VerifyTestMain(stacktest.With(m)).
package stacktest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/migrations"
)

// Env is the environment variable that describes a running stack, as JSON of [Stack].
const Env = "TXSVC_TEST_STACK"

// startLimit includes the time to download the binaries on a new machine.
const startLimit = 5 * time.Minute

// Stack describes the shared stack. Tests must not stop or pause its processes. A test that has to do so uses [Lent] or
// [Private].
type Stack struct {
	URL         string   `json:"database_url"`
	Nameservers []string `json:"nameservers"`
	Classpath   string   `json:"classpath"` // of RocketMQ's Java client and tools
}

// Describe returns the description of a running stack.
func Describe(s *devstack.Stack) Stack {
	return Stack{URL: s.DatabaseURL(), Nameservers: s.Nameservers(), Classpath: s.Classpath()}
}

// MQAdmin runs RocketMQ's mqadmin and returns what it prints; see devstack.MQAdmin.
func (s *Stack) MQAdmin(ctx context.Context, args ...string) (string, error) {
	return devstack.MQAdmin(ctx, s.Classpath, s.Nameservers, args...)
}

// shared is the stack of this test binary.
var shared struct {
	sync.Mutex
	stack   *Stack
	err     error
	release func() // nil before the tests start and after Run
}

// Runner runs the tests of a binary and then ends the stack that they used.
type Runner struct{ tests interface{ Run() int } }

// With returns a Runner for the tests of m.
func With(m *testing.M) Runner { return Runner{m} }

// Run runs the tests and returns their exit code. Package testing then exits with it.
func (r Runner) Run() int {
	shared.Lock()
	shared.release = func() {}
	shared.Unlock()
	code := r.tests.Run()
	shared.Lock()
	defer shared.Unlock()
	dropMigrated()
	closeAdmins()
	releaseLent()
	shared.release()
	return code
}

// Shared returns the stack that all tests of the binary share. Its brokers do not create topics automatically. Apart from that,
// they have the settings of [SharedOptions].
func Shared(tb testing.TB) *Stack {
	tb.Helper()
	shared.Lock()
	defer shared.Unlock()
	if shared.release == nil {
		tb.Fatal("stacktest: TestMain of this package does not run stacktest.With(m)")
	}
	if shared.stack == nil && shared.err == nil {
		shared.stack, shared.err = attachOrStart(tb.Context())
	}
	if shared.err != nil {
		tb.Fatal(shared.err)
	}
	return shared.stack
}

func attachOrStart(ctx context.Context) (*Stack, error) {
	if described := os.Getenv(Env); described != "" {
		s := new(Stack)
		if err := json.Unmarshal([]byte(described), s); err != nil {
			return nil, fmt.Errorf("reading %s: %w", Env, err)
		}
		return s, nil
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	running, release, err := StartTemporary(ctx, SharedOptions())
	if err != nil {
		return nil, err
	}
	shared.release = release
	s := Describe(running)
	return &s, nil
}

// SharedOptions are the options of the stack that tests share. Its broker also delivers messages at a given time.
func SharedOptions() devstack.Options {
	return devstack.Options{
		BrokerConfig: map[string]string{"timerWheelEnable": "true"},
		// Several tests run at once, each with several replicas, and a replica opens more than 32 connections under load. Reading
		// through I/O workers would only add context switches.
		PostgresConfig: map[string]string{"max_connections": "1000", "io_method": "sync"},
	}
}

var (
	// With mmap, shared memory is in the stack's directory. Otherwise each killed server would leave a megabyte in /dev/shm.
	postgresDefaults = map[string]string{"fsync": "off", "full_page_writes": "off", "dynamic_shared_memory_type": "mmap"}
	// A message may wait 2.5 s before the broker refuses it as busy. RocketMQ's 0.2 s are too short when several tests run at once,
	// and clients give up after 3 s.
	brokerDefaults = map[string]string{"waitTimeMillsInSendQueue": "2500"}
)

// merged returns a copy of the defaults, overridden by the settings.
func merged(defaults, settings map[string]string) map[string]string {
	all := maps.Clone(defaults)
	maps.Copy(all, settings)
	return all
}

// killable returns the options for a stack whose brokers a test may kill. Other versions than the pinned one keep their defaults.
func killable(o devstack.Options) devstack.Options {
	o.WholeChecksums = o.RocketMQVersion == ""
	return o
}

// StartTemporary starts a stack for tests. To save time, it does not sync to disk, uses a light JIT compiler, and turns off the
// brokers' timers (see devstack.Options), unless o.BrokerConfig turns them on. If o.Dir is empty, the stack is in a new temporary
// directory. release kills the stack and removes the directory.
//
// The stack has a database server only if o has DatabaseOnly, PostgresConfig or PostgresVersion. A test that breaks only brokers
// uses a database of the shared stack.
func StartTemporary(ctx context.Context, o devstack.Options) (s *devstack.Stack, release func(), err error) {
	remove := func() {}
	if o.Dir == "" {
		if o.Dir, err = os.MkdirTemp(memory(), "txsvc-stack-"); err != nil {
			return nil, nil, fmt.Errorf("making a directory for the stack: %w", err)
		}
		dir := o.Dir
		remove = func() { _ = os.RemoveAll(dir) }
	}
	o.BrokersOnly = !o.DatabaseOnly && o.PostgresConfig == nil && o.PostgresVersion == ""
	o.PostgresConfig, o.BrokerConfig = merged(postgresDefaults, o.PostgresConfig), merged(brokerDefaults, o.BrokerConfig)
	if o.JavaOptions, err = javaOptions(o); err != nil {
		remove()
		return nil, nil, err
	}
	o.ClassArchive, o.NoTimers, o.TimerSlack = true, true, cmp.Or(o.TimerSlack, timerSlack)
	s, err = devstack.Start(ctx, o)
	if err != nil {
		remove()
		return nil, nil, err
	}
	return s, func() { s.Kill(); remove() }, nil
}

// memory returns a directory in memory, because tests copy and drop a thousand databases, and brokers sync their files. It returns ""
// if TMPDIR is set, or if there is no such directory that has 8 GiB free and can hold a broker's native libraries.
func memory() string {
	const dir, noExec = "/dev/shm", 8
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &fs) != nil || fs.Flags&noExec != 0 || fs.Bavail*uint64(fs.Bsize) < 8<<30 {
		return ""
	}
	return dir
}

// timerSlack is how late the kernel may fire the timers of brokers. Idle brokers then wake up less often and use less CPU.
const timerSlack = 25 * time.Millisecond

// Private starts a stack for one test, which may break it. The stack ends with the test.
func Private(tb testing.TB, o devstack.Options) *devstack.Stack {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), startLimit)
	defer cancel()
	s, release, err := StartTemporary(ctx, killable(o))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(release)
	return s
}

// NewDatabase creates a database for one test, and returns its URL. When the test ends, the database is dropped and its
// connections are closed.
func NewDatabase(tb testing.TB) string {
	tb.Helper()
	return newDatabase(tb, "template0") // copying a database fails if it has connections, and nobody can connect to template0
}

// NewDatabaseLike is [NewDatabase] with options for CREATE DATABASE, such as an encoding, and with settings for the user's
// sessions in the database.
func NewDatabaseLike(tb testing.TB, options string, settings ...string) string {
	tb.Helper()
	return newDatabase(tb, "template0 "+options, settings...)
}

// migrated is the database that NewMigrated copies; name is empty before the first use. settings are the session defaults that
// the migrations set for the user. They are kept here because CREATE DATABASE does not copy them.
var migrated struct {
	sync.Mutex
	name, stackURL string
	settings       []string
}

// NewMigrated is [NewDatabase] with the tables of the service and of its example. It copies a migrated database, which takes a
// quarter of the time of the migrations.
func NewMigrated(tb testing.TB) string {
	tb.Helper()
	s := Shared(tb)
	migrated.Lock()
	defer migrated.Unlock()
	if migrated.name == "" {
		name := newName("template_")
		exec(tb, tb.Context(), s.URL, "create database "+name+" template template0")
		if err := migrations.Up(tb.Context(), atDatabase(tb, name), migrations.Core, migrations.Example); err != nil {
			exec(tb, tb.Context(), s.URL, "drop database "+name+" with (force)")
			tb.Fatal(err)
		}
		migrated.name, migrated.stackURL, migrated.settings = name, s.URL, settingsIn(tb, name)
	}
	return newDatabase(tb, migrated.name+" strategy file_copy", migrated.settings...)
}

// settingsIn returns the settings with which the user's sessions in a database begin.
func settingsIn(tb testing.TB, database string) (settings []string) {
	tb.Helper()
	conn, err := pgx.Connect(tb.Context(), Shared(tb).URL)
	if err != nil {
		tb.Fatal(err)
	}
	defer conn.Close(tb.Context())
	err = conn.QueryRow(tb.Context(), `SELECT array_agg(setting) FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase,
		unnest(setconfig) setting WHERE datname = $1 AND setrole = current_user::regrole`, database).Scan(&settings)
	if err != nil {
		tb.Fatalf("reading the settings of %s: %v", database, err)
	}
	return settings
}

// dropMigrated drops the database that [NewMigrated] copies, because the stack may outlive the test binary.
func dropMigrated() {
	if migrated.name == "" {
		return
	}
	if err := execute(context.Background(), migrated.stackURL, "drop database "+migrated.name+" with (force)"); err != nil {
		fmt.Fprintln(os.Stderr, "stacktest:", err)
	}
}

func newName(prefix string) string { return prefix + strings.ReplaceAll(uuid.NewString(), "-", "") }

func newDatabase(tb testing.TB, template string, settings ...string) string {
	tb.Helper()
	s, name := Shared(tb), newName("test_")
	administer(tb, s.URL, "create database "+name+" template "+template)
	tb.Cleanup(func() { administer(tb, s.URL, "drop database "+name+" with (force)") })
	for _, setting := range settings {
		administer(tb, s.URL, "alter role current_user in database "+name+" set "+setting)
	}
	return atDatabase(tb, name)
}

func atDatabase(tb testing.TB, name string) string {
	tb.Helper()
	u, err := url.Parse(Shared(tb).URL)
	if err != nil {
		tb.Fatalf("parsing the stack's database URL: %v", err)
	}
	u.Path = "/" + name
	return u.String()
}

func exec(tb testing.TB, ctx context.Context, url, sql string) {
	tb.Helper()
	if err := execute(ctx, url, sql); err != nil {
		tb.Fatal(err)
	}
}

func execute(ctx context.Context, url, sql string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return fmt.Errorf("connecting for %q: %w", sql, err)
	}
	defer conn.Close(ctx)
	if _, err := conn.Exec(ctx, sql); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	return nil
}

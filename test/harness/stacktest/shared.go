package stacktest

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// shared has the servers that all tests of this binary use. Each starts when
// the first test needs it, because most packages need no broker.
var shared struct {
	sync.Mutex
	running  bool // Runner.Run has been called
	stack    Stack
	err      error // of a failed start, which is not repeated
	releases []func()
}

// maxParallel limits the tests that run at once on a machine with many cores.
// More would exceed the connections of the shared database server.
const maxParallel = 8

// Runner runs the tests of a binary and then ends the stack that they used.
type Runner struct{ tests interface{ Run() int } }

// With returns a Runner for the tests of m.
func With(m *testing.M) Runner { return Runner{m} }

// Run runs the tests and returns their exit code. Package testing then exits with it.
func (r Runner) Run() int {
	// The command line is parsed later, so -parallel still overrides this value.
	_ = flag.Set("test.parallel", strconv.Itoa(min(runtime.GOMAXPROCS(0), maxParallel)))

	shared.running = true
	if described := os.Getenv(Env); described != "" {
		if err := json.Unmarshal([]byte(described), &shared.stack); err != nil {
			shared.err = fmt.Errorf("reading %s: %w", Env, err)
		}
	}

	code := r.tests.Run()

	shared.Lock()
	defer shared.Unlock()

	dropMigrated()
	closeAdmins()
	releaseLent()
	for _, release := range shared.releases {
		release()
	}

	return code
}

// Shared returns the stack that all tests of the binary share. Its brokers do
// not create topics automatically, and have the settings of [SharedOptions].
func Shared(tb testing.TB) *Stack {
	tb.Helper()
	serverURL(tb)

	shared.Lock()
	defer shared.Unlock()

	if shared.stack.Nameservers == nil {
		brokers := startShared(tb, devstack.Options{BrokerConfig: SharedOptions().BrokerConfig})
		shared.stack.Nameservers = brokers.Nameservers()
		shared.stack.Classpath = brokers.Classpath()
	}

	return &shared.stack
}

// serverURL returns the URL of the shared database server.
func serverURL(tb testing.TB) string {
	tb.Helper()
	SkipIfShort(tb)

	shared.Lock()
	defer shared.Unlock()

	if !shared.running {
		tb.Fatal("stacktest: TestMain of this package does not run stacktest.With(m)")
	}
	if shared.stack.URL == "" {
		server := startShared(tb, devstack.Options{DatabaseOnly: true, PostgresConfig: SharedOptions().PostgresConfig})
		shared.stack.URL = server.DatabaseURL()
	}

	return shared.stack.URL
}

// startShared starts servers that end with the binary. The caller locks shared.
func startShared(tb testing.TB, o devstack.Options) *devstack.Stack {
	tb.Helper()
	if shared.err != nil {
		tb.Fatal(shared.err)
	}

	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()

	stack, release, err := StartTemporary(ctx, o)
	if err != nil {
		shared.err = err
		tb.Fatal(err)
	}

	shared.releases = append(shared.releases, release)
	return stack
}

// SharedOptions are the options of the stack that tests share. Its broker also
// delivers messages at a given time.
func SharedOptions() devstack.Options {
	return devstack.Options{
		BrokerConfig: map[string]string{"timerWheelEnable": "true"},
		PostgresConfig: map[string]string{
			// Several tests run at once, each with several replicas, and a
			// replica opens more than 32 connections under load.
			"max_connections": "1000",
			// Reading through I/O workers would only add context switches.
			"io_method": "sync",
			// Autovacuum comes at a random moment. It adds to the pages that a
			// test counts, changes plans, and removes a test's dead rows.
			"autovacuum": "off",
		},
	}
}

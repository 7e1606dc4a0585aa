// Package stacktest gives tests a real PostgreSQL and a real RocketMQ. It uses
// the stack that the environment variable TXSVC_TEST_STACK describes (command
// withstack sets it). If the variable is not set, it starts a stack when the
// first test needs one, and removes it when the test binary ends. With -short,
// it skips each test that asks for a server.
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
	"fmt"
	"maps"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/invariants"
)

// Env is the environment variable that describes a running stack, as JSON of [Stack].
const Env = "TXSVC_TEST_STACK"

// startTimeout includes the time to download the binaries on a new machine.
const startTimeout = 20 * time.Minute

// SkipIfShort skips a test that needs a server or Java, if go test has the flag
// -short. Each function of this package that gives a test a server calls it.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("-short starts no server")
	}
}

// Stack describes the shared stack. Tests must not stop or pause its processes.
// A test that has to do so uses [Lent] or [Private].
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

var (
	// With mmap, shared memory is in the stack's directory. Otherwise each
	// killed server would leave a megabyte in /dev/shm.
	postgresDefaults = map[string]string{
		"fsync":                      "off",
		"full_page_writes":           "off",
		"dynamic_shared_memory_type": "mmap",
	}
	brokerDefaults = map[string]string{
		// A message may wait 2.5 s before the broker refuses it as busy.
		// RocketMQ's 0.2 s are too short when several tests run at once, and
		// clients give up after 3 s.
		"waitTimeMillsInSendQueue": "2500",
		// A thread that stalls for 1 s while it appends to the log would make the
		// broker refuse the messages of all tests.
		"osPageCacheBusyTimeOutMills": "60000",

		// Turn off the timer store, and most of the support for pop consumers.
		// Brokers then start with half the CPU time, and need a quarter less
		// while they are idle. They refuse messages with a delivery time. They
		// also cannot delete topics, because RocketMQ then looks for the timers.
		"timerWheelEnable": "false",
		"reviveQueueNum":   "1",
	}
)

// merged returns a copy of the defaults, overridden by the settings.
func merged(defaults, settings map[string]string) map[string]string {
	all := maps.Clone(defaults)
	maps.Copy(all, settings)
	return all
}

// killable returns the options for a stack whose brokers a test may kill. Other
// versions than the pinned one keep their defaults.
func killable(o devstack.Options) devstack.Options {
	o.WholeChecksums = o.RocketMQVersion == ""
	return o
}

// StartTemporary starts a stack for tests. To save time, it does not sync to
// disk, uses a light JIT compiler, and turns off the brokers' timers (see
// brokerDefaults), unless o.BrokerConfig turns them on. If o.Dir is empty,
// the stack is in a new temporary directory. release kills the stack and
// removes the directory.
//
// The stack has a database server only if o has DatabaseOnly, PostgresConfig or
// PostgresVersion. A test that breaks only brokers uses a database of the
// shared stack. A test calls [SkipIfShort] first.
func StartTemporary(ctx context.Context, o devstack.Options) (s *devstack.Stack, release func(), err error) {
	remove := func() {}
	if o.Dir == "" {
		o.Dir, err = os.MkdirTemp(memoryDir(), "txsvc-stack-")
		if err != nil {
			return nil, nil, fmt.Errorf("making a directory for the stack: %w", err)
		}
		dir := o.Dir
		remove = func() { _ = os.RemoveAll(dir) }
	}

	o.BrokersOnly = !o.DatabaseOnly && o.PostgresConfig == nil && o.PostgresVersion == ""
	o.PostgresConfig = merged(postgresDefaults, o.PostgresConfig)
	o.BrokerConfig = merged(brokerDefaults, o.BrokerConfig)
	o.JavaOptions, err = javaOptions(o)
	if err != nil {
		remove()
		return nil, nil, err
	}
	o.ClassArchive = true
	o.TimerSlack = cmp.Or(o.TimerSlack, timerSlack)

	s, err = devstack.Start(ctx, o)
	if err != nil {
		remove()
		return nil, nil, err
	}

	release = func() {
		s.Kill()
		remove()
	}
	return s, release, nil
}

// memoryDir returns a directory in memory, because tests copy and drop a thousand
// databases, and brokers sync their files. It returns "" if TMPDIR is set, or
// if there is no such directory that has 8 GiB free and can hold a broker's
// native libraries.
func memoryDir() string {
	const (
		dir    = "/dev/shm"
		noExec = 8 // ST_NOEXEC
	)

	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &fs) != nil {
		return ""
	}

	freeBytes := fs.Bavail * uint64(fs.Bsize)
	if fs.Flags&noExec != 0 || freeBytes < 8<<30 {
		return ""
	}

	return dir
}

// timerSlack is how late the kernel may fire the timers of brokers. Idle
// brokers then wake up less often and use less CPU.
const timerSlack = 25 * time.Millisecond

// Private starts a stack for one test, which may break it. The stack ends with
// the test.
func Private(tb testing.TB, o devstack.Options) *devstack.Stack {
	tb.Helper()
	SkipIfShort(tb)

	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()

	s, release, err := StartTemporary(ctx, killable(o))
	if err != nil {
		tb.Fatal(err)
	}

	tb.Cleanup(release)
	if !s.Options().BrokersOnly {
		invariants.CheckAfter(tb, s.DatabaseURL())
	}

	return s
}

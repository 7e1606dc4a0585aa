// Package servicetest runs the real txsvc program for tests.
//
// An [Env] has a test's own database, topic and configuration. [Env.Start]
// starts a [Service] in it, and [Env.Check] compares the committed rows with
// the messages that consumers can see.
//
// A package that uses it needs this function:
//
//	func TestMain(m *testing.M) { servicetest.Run(m) }
package servicetest

import (
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// cleanups run after all tests.
var (
	cleanupMu sync.Mutex
	cleanups  []func()
)

func afterAllTests(f func()) {
	cleanupMu.Lock()
	defer cleanupMu.Unlock()
	cleanups = append(cleanups, f)
}

// Run runs the tests, and then removes the servers and programs that they have
// shared. Package testing exits with the tests' code.
func Run(m *testing.M) {
	stacktest.With(m).Run()

	for _, f := range cleanups {
		f()
	}
}

// ReadyTimeout is how long a test waits for an ordinary event.
const ReadyTimeout = 30 * time.Second

// RecoverLimit is how long a restarted, ready service may take to deliver all
// messages, without new requests.
const RecoverLimit = 25 * time.Second

// WebhookSecret signs the service's questions to the participants of tests.
const WebhookSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

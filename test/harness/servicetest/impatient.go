package servicetest

import (
	"context"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Impatient has settings with which a broker sends check-backs after one or two
// seconds. The default of 15 check-backs would run out while a test waits for
// the lease of a dead process.
var Impatient = map[string]string{
	"transactionTimeOut":       "1000",
	"transactionCheckInterval": "1000",
	"transactionCheckMax":      "90",
}

// impatientStack is the stack that all tests of check-backs share.
var impatientStack = sync.OnceValues(func() (*devstack.Stack, error) {
	s, release, err := stacktest.StartTemporary(context.Background(), devstack.Options{BrokerConfig: Impatient})
	if err == nil {
		afterAllTests(release)
	}
	return s, err
})

// ImpatientBrokers returns the name servers of impatientStack.
func ImpatientBrokers(t *testing.T) []string {
	t.Helper()
	stacktest.SkipIfShort(t)

	s, err := impatientStack()
	if err != nil {
		t.Fatal(err)
	}
	return s.Nameservers()
}

// NewImpatientEnv returns an environment whose broker sends check-backs soon.
func NewImpatientEnv(t *testing.T) *Env {
	t.Helper()
	return NewEnvOn(t, stacktest.NewMigrated(t), ImpatientBrokers(t))
}

// Package commands tests the command line, reloads, and an operator's actions.
package commands

import (
	"testing"

	"github.com/apache/rocketmq-client-go/v2/rlog"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) {
	rlog.SetLogLevel("error") // the consumers' log would bury failures
	servicetest.Run(m)
}

// Package commands tests the command line, reloads, and an operator's actions.
package commands

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

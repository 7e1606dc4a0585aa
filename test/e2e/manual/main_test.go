// Package manual runs the commands, examples and clients that the manual shows.
package manual

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

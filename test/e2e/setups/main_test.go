// Package setups tests the service with other servers and networks than the usual
// ones, and while they are away.
package setups

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

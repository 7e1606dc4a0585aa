// Package ways tests each way in which a message comes to the service, and what
// consumers get.
package ways

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

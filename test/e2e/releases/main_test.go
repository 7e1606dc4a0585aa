// Package releases tests installing and upgrading.
package releases

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

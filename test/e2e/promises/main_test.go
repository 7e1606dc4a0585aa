// Package promises tests the promises of docs/guarantees.md. A file and its tests
// begin with the word of their promise.
package promises

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

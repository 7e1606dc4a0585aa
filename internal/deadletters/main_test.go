package deadletters_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(stacktest.With(m))
}

package tools

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestMain(m *testing.M) { servicetest.Run(m) }

package rig_test

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { stacktest.With(m).Run() }

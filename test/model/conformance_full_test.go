//go:build full || long

package model

import (
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestRealPowerCut(t *testing.T) {
	t.Parallel()

	// Without scans, the broker writes no copy of a half message to the offsets
	// that the test compares.
	stack, _ := stacktest.Lent(t, devstack.Options{
		BrokerConfig: map[string]string{"transactionCheckInterval": "3600000"},
	})

	connect(t, stack.Nameservers()).conformPowerCut(func() func() {
		end, err := rig.LogEnd(stack, 0)
		if err != nil {
			t.Fatal(err)
		}

		return func() {
			if _, err := rig.CutLog(stack, 0, end); err != nil {
				t.Fatal(err)
			}
			if err := stack.Broker(0).Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

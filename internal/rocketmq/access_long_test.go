//go:build long

package rocketmq

import (
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestAccessControlOfOldVersions: each version checks signatures in its own way.
func TestAccessControlOfOldVersions(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"4.9.7", "5.0.0", "5.1.4"} {
		t.Run(version, func(t *testing.T) {
			// Resets on the server are the default from 5.2 on.
			o := devstack.Options{
				RocketMQVersion: version,
				BrokerConfig:    map[string]string{"useServerSideResetOffset": "true"},
			}
			testAccessControlled(t, stacktest.Guarded(t, o, accessUsers()), false)
		})
	}
}

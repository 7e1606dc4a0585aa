//go:build long

package manual

import (
	"testing"

	"github.com/apache/rocketmq-client-go/v2/rlog"
)

// TestPoisonMessageAtBothEnds is TestPoisonMessage on the oldest and the newest
// supported RocketMQ.
func TestPoisonMessageAtBothEnds(t *testing.T) {
	rlog.SetLogLevel("error") // before the parallel tests, which read it
	t.Parallel()
	for _, version := range []string{"4.9.7", "5.5.1"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			followPoisonMessage(t, version)
		})
	}
}

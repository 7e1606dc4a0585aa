//go:build full || long

package devstack

import (
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// The watchdog uses SIGKILL if a child ignores all signals that it can ignore.
func TestWatchdogKillsAStubbornChild(t *testing.T) {
	t.Parallel()

	p := setupProcess(t, "trap '' TERM QUIT; echo ready; while :; do sleep 0.05; done", slog.New(slog.DiscardHandler))
	p.spec.immediateSignal = syscall.SIGQUIT
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := p.run.watchdog.pipe.Close(); err != nil { // the watchdog sees the same when this process dies
		t.Fatal(err)
	}

	// The watchdog counts 120 runs of sleep, and each starts late on a busy machine.
	await.True(t, 30*time.Second, "the end of the child", func() bool { return p.PID() == 0 })
}

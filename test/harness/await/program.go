package await

import (
	"context"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

const (
	// runTimeout includes the time to download and compile on a new machine.
	runTimeout = 15 * time.Minute
	// exitTimeout is for a program that was told to end, and for the children that
	// a program leaves behind.
	exitTimeout = 2 * time.Minute
)

// Command returns a command for a program that ends by itself. If the program
// hangs, or leaves a child behind that keeps its output open, the command fails
// with the output so far. With [exec.CommandContext], the test would never end.
func Command(tb testing.TB, name string, args ...string) *exec.Cmd {
	return command(tb, runTimeout, name, args...)
}

func command(tb testing.TB, timeout time.Duration, name string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	tb.Cleanup(cancel)

	// SIGTERM lets a script end its children.
	cmd := exec.CommandContext(ctx, name, args...) //nolint:gosec // tests name the program
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = min(timeout, exitTimeout)

	return cmd
}

// Exit is [exec.Cmd.Wait] for a program that was told to end. It kills a program
// that does not.
func Exit(cmd *exec.Cmd) error { return exit(cmd, exitTimeout) }

func exit(cmd *exec.Cmd, timeout time.Duration) error {
	timer := time.AfterFunc(timeout, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()

	return cmd.Wait()
}

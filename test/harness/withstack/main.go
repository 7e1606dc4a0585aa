// Command withstack starts a real PostgreSQL and a real RocketMQ, runs a
// command with their addresses in TXSVC_TEST_STACK, and stops them when the
// command ends:
//
//	go run ./test/harness/withstack go test ./...
//
// In this way, all packages of a test run share one stack. withstack exits with
// the command's exit code.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func main() {
	code, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "withstack:", err)
	}
	os.Exit(code)
}

// run returns the command's exit code, or 2 if the command could not be started.
func run(args []string) (int, error) {
	if len(args) == 0 {
		return 2, errors.New("usage: withstack COMMAND [ARGUMENT…]")
	}

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)

	stack, release, err := start(signals)
	if err != nil {
		return 2, err
	}
	defer release()

	described, err := json.Marshal(stacktest.Describe(stack))
	if err != nil {
		return 2, fmt.Errorf("describing the stack: %w", err)
	}

	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), stacktest.Env+"="+string(described))

	return runForwardingSignals(cmd, signals)
}

// start starts the stack. A signal cancels the start.
func start(signals <-chan os.Signal) (*devstack.Stack, func(), error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	started := make(chan struct{})
	defer close(started)
	go func() {
		select {
		case s := <-signals:
			cancel(fmt.Errorf("%s", s))
		case <-started:
		}
	}()

	o := stacktest.SharedOptions()
	o.Progress = func(step string) { fmt.Fprintln(os.Stderr, "withstack:", step) }
	return stacktest.StartTemporary(ctx, o)
}

// runForwardingSignals runs the command and forwards signals to it. It returns
// the command's exit code.
func runForwardingSignals(cmd *exec.Cmd, signals <-chan os.Signal) (int, error) {
	if err := cmd.Start(); err != nil {
		return 2, err
	}

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()

	for {
		select {
		case s := <-signals:
			_ = cmd.Process.Signal(s) // the command may have just ended
		case err := <-ended:
			return exitCode(err)
		}
	}
}

// exitCode returns the command's exit code. For a killed command it is 128 plus
// the number of the signal, as in a shell.
func exitCode(err error) (int, error) {
	if err == nil {
		return 0, nil
	}

	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		return 2, err
	}

	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal()), nil
	}
	return exit.ExitCode(), nil
}

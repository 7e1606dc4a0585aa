// Package pgrelay runs programs that stand in front of a database, such as PgBouncer,
// for tests and the benchmark.
package pgrelay

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// FreePort returns a port of 127.0.0.1 at which no program listens.
func FreePort(ctx context.Context) (string, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer listener.Close()

	_, port, err := net.SplitHostPort(listener.Addr().String())
	return port, err
}

// Stop ends a program, and returns its log.
type Stop func() (log string)

// Start starts a program, and waits until it listens at the address. Stop sends it
// the signal.
func Start(ctx context.Context, program string, signal os.Signal, address string, args ...string) (Stop, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		path = "/usr/sbin/" + program // Debian's path, which ordinary users do not have in PATH
	}

	command := exec.CommandContext(context.WithoutCancel(ctx), path, args...) // stop ends it
	var log strings.Builder
	command.Stderr = &log
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("starting %s, which .ci/tools fetches: %w", program, err)
	}

	stop := func() string {
		_ = command.Process.Signal(signal)
		_ = command.Wait()
		return log.String()
	}

	err = await.Poll(patient.Timeout, func() error {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		return nil, fmt.Errorf("waiting for %s: %w\n%s", program, err, stop())
	}

	return stop, nil
}

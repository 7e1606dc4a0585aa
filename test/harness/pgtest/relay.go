package pgtest

import (
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

func freePort(t *testing.T) string {
	t.Helper()

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	_, port, _ := net.SplitHostPort(listener.Addr().String())
	return port
}

// startRelay starts a program that stands in front of the database, and waits until it
// listens at the address. The signal stops it when the test ends.
func startRelay(t *testing.T, program string, stop os.Signal, address string, args ...string) {
	t.Helper()

	path, err := exec.LookPath(program)
	if err != nil {
		path = "/usr/sbin/" + program // Debian's path, which ordinary users do not have in PATH
	}

	command := exec.CommandContext(context.Background(), path, args...) // the cleanup stops it
	var log strings.Builder
	command.Stderr = &log
	if err := command.Start(); err != nil {
		t.Fatalf("starting %s, which .ci/tools fetches: %v", program, err)
	}
	t.Cleanup(func() {
		_ = command.Process.Signal(stop)
		_ = command.Wait()
		if t.Failed() {
			t.Logf("%s: %s", program, log.String())
		}
	})

	await.True(t, Patience, program, func() bool {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(t.Context(), "tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
}

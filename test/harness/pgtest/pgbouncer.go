package pgtest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// PgBouncer starts a real PgBouncer in front of the database, and returns its URL.
func PgBouncer(t *testing.T, database, mode string, settings ...string) string {
	t.Helper()
	return PgBouncerWithSetup(t, database, mode, "", settings...)
}

// PgBouncerWithSetup is like PgBouncer, and runs setup in each new session of the server.
func PgBouncerWithSetup(t *testing.T, database, mode, setup string, settings ...string) string {
	t.Helper()
	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		path = "/usr/sbin/pgbouncer" // Debian's path, which ordinary users do not have in PATH
	}

	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	_ = listener.Close()

	// Not t.TempDir, which PgBouncer cannot read when it runs as the user nobody.
	dir, err := os.MkdirTemp("", "txsvc-pgbouncer-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // for the user nobody
		t.Fatal(err)
	}

	if setup != "" {
		setup = "connect_query='" + strings.ReplaceAll(setup, "'", "''") + "'"
	}

	password, _ := u.User.Password()
	const configFormat = `[databases]
%s = host=%s port=%s user=%s password=%s %s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = %s
default_pool_size = %d
max_client_conn = 100
%s
`
	config := fmt.Sprintf(configFormat,
		strings.TrimPrefix(u.Path, "/"), u.Hostname(), u.Port(), u.User.Username(), password, setup, port, mode,
		map[string]int{"session": 20}[mode]+4, strings.Join(settings, "\n"))
	file := filepath.Join(dir, "pgbouncer.ini")
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil { //nolint:gosec // for the user nobody
		t.Fatal(err)
	}

	args := []string{file}
	if os.Geteuid() == 0 {
		args = []string{"-u", "nobody", file}
	}
	command := exec.CommandContext(context.Background(), path, args...) // the cleanup stops it
	var log strings.Builder
	command.Stderr = &log
	if err := command.Start(); err != nil {
		t.Fatalf("starting PgBouncer (Debian: apt-get install pgbouncer): %v", err)
	}
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
		if t.Failed() {
			t.Logf("PgBouncer: %s", log.String())
		}
	})

	u.Host = "127.0.0.1:" + port
	await.True(t, Patience, "PgBouncer", func() bool {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(t.Context(), "tcp", u.Host)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})

	return u.String()
}

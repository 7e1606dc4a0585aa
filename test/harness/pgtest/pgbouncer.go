package pgtest

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// PgBouncer starts a real PgBouncer in front of the database, and returns its URL.
func PgBouncer(t *testing.T, database, mode string, settings ...string) string {
	t.Helper()
	return PgBouncerWithSetup(t, database, mode, "", settings...)
}

// PgBouncerWithSetup is like PgBouncer, and runs setup in each new session of the server.
func PgBouncerWithSetup(t *testing.T, database, mode, setup string, settings ...string) string {
	t.Helper()

	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}

	port := freePort(t)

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

	u.Host = "127.0.0.1:" + port
	startRelay(t, "pgbouncer", os.Kill, u.Host, args...)

	return u.String()
}

package pgrelay

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

// PgBouncer configures a real PgBouncer.
type PgBouncer struct {
	Mode     string   // session, transaction or statement
	Setup    string   // SQL for each new session of the server
	Settings []string // further lines, such as "default_pool_size = 1"
}

// Start starts PgBouncer in front of the database, and returns the URL that leads
// through it.
func (o PgBouncer) Start(ctx context.Context, databaseURL string) (string, Stop, error) {
	u, err := url.Parse(databaseURL)
	if err != nil {
		return "", nil, err
	}
	port, err := FreePort(ctx)
	if err != nil {
		return "", nil, err
	}

	// PgBouncer reads its file only at the start, and may run as the user nobody.
	dir, err := os.MkdirTemp("", "txsvc-pgbouncer-")
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // for the user nobody
		return "", nil, err
	}
	file := filepath.Join(dir, "pgbouncer.ini")
	if err := os.WriteFile(file, []byte(o.config(u, port)), 0o644); err != nil { //nolint:gosec // for the user nobody
		return "", nil, err
	}

	args := []string{file}
	if os.Geteuid() == 0 {
		args = []string{"-u", "nobody", file}
	}

	u.Host = "127.0.0.1:" + port
	stop, err := Start(ctx, "pgbouncer", os.Kill, u.Host, args...)

	return u.String(), stop, err
}

const pgBouncerConfig = `[databases]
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

func (o PgBouncer) config(database *url.URL, port string) string {
	setup := ""
	if o.Setup != "" {
		setup = "connect_query='" + strings.ReplaceAll(o.Setup, "'", "''") + "'"
	}

	poolSize := 4
	if o.Mode == "session" {
		poolSize = 24
	}

	password, _ := database.User.Password()
	return fmt.Sprintf(pgBouncerConfig,
		strings.TrimPrefix(database.Path, "/"), database.Hostname(), database.Port(), database.User.Username(), password,
		setup, port, o.Mode, poolSize, strings.Join(o.Settings, "\n"))
}

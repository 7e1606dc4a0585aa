package pgtest

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Pgpool starts a real Pgpool-II in front of the database, and returns its URL.
func Pgpool(t *testing.T, database string, settings ...string) string {
	t.Helper()

	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}

	// Not t.TempDir, whose path can be too long for a socket.
	dir, err := os.MkdirTemp("", "txsvc-pgpool-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	const configFormat = `backend_clustering_mode = 'streaming_replication'
backend_hostname0 = '%s'
backend_port0 = %s
backend_weight0 = 1
listen_addresses = '127.0.0.1'
port = %s
pcp_listen_addresses = '127.0.0.1'
pcp_port = %s
sr_check_user = '%s'
sr_check_password = '%s'
sr_check_period = 0
num_init_children = 8
socket_dir = '%[7]s'
unix_socket_directories = '%[7]s'
pcp_socket_dir = '%[7]s'
logdir = '%[7]s'
pid_file_name = '%[7]s/pid'
pool_passwd = 'passwords'
memqcache_oiddir = '%[7]s/oids'
%s
`
	port := freePort(t)
	password, _ := u.User.Password()
	for name, text := range map[string]string{
		"pgpool.conf": fmt.Sprintf(configFormat, u.Hostname(), u.Port(), port, freePort(t),
			u.User.Username(), password, dir, strings.Join(settings, "\n")),
		"passwords": u.User.Username() + ":TEXT" + password + "\n",
		"pcp.conf":  "",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	u.Host = "127.0.0.1:" + port
	startRelay(t, "pgpool", os.Interrupt, u.Host,
		"--dont-detach", "--config-file", filepath.Join(dir, "pgpool.conf"), "--pcp-file", filepath.Join(dir, "pcp.conf"))

	return u.String()
}

// Package mariadb starts MariaDB servers for tests.
package mariadb

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// Start starts a MariaDB server with an empty database "shop", and stops it
// when the test ends. Users log in as root without a password. The server may
// not answer yet when Start returns. The program is from Debian's package,
// which .ci/tools unpacks.
func Start(tb testing.TB) (address string) {
	tb.Helper()

	dir := tb.TempDir()
	arguments := []string{
		"--no-defaults",
		"--datadir=" + filepath.Join(dir, "data"),
		"--innodb-buffer-pool-size=16M",
		"--innodb-log-file-size=8M",
		"--innodb-flush-log-at-trx-commit=0",
	}
	if os.Getuid() == 0 {
		arguments = append(arguments, "--user=root")
	}

	if err := os.Mkdir(filepath.Join(dir, "data"), 0o700); err != nil {
		tb.Fatal(err)
	}
	bootstrap := exec.CommandContext(tb.Context(), "mariadbd", append(slices.Clone(arguments), "--bootstrap")...)
	bootstrap.Stdin = strings.NewReader("create database mysql;\ncreate database shop;\n")
	if out, err := bootstrap.CombinedOutput(); err != nil {
		tb.Fatalf("preparing MariaDB: %v\n%s", err, out[max(0, len(out)-2000):])
	}

	address = freeAddress(tb)
	_, port, _ := net.SplitHostPort(address)
	listening := []string{
		"--skip-grant-tables",
		"--bind-address=127.0.0.1",
		"--port=" + port,
		"--socket=" + filepath.Join(dir, "s"),
		"--pid-file=" + filepath.Join(dir, "pid"),
	}

	//nolint:gosec,noctx // the arguments are safe, and the cleanup stops the server
	server := exec.Command("mariadbd", append(arguments, listening...)...)
	if err := server.Start(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGKILL)
		_ = server.Wait()
	})

	return address
}

func freeAddress(tb testing.TB) string {
	tb.Helper()

	l, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = l.Close() }()

	return l.Addr().String()
}

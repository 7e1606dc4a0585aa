//go:build full || long

package devstack_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// TestListenersAndFilesArePrivate: other machines cannot reach the ports of the
// stack, and other users of this machine cannot read its files.
func TestListenersAndFilesArePrivate(t *testing.T) {
	t.Parallel()

	o := fastOptions(filepath.Join(tempDir(t), "state"))
	o.Proxy = true
	o.RocketMQVersion = devstack.RocketMQVersion
	o.ClassArchive = false
	s := startStack(t, o)

	for name, p := range map[string]*devstack.Process{
		"PostgreSQL":  s.Postgres(),
		"name server": s.Namesrv(),
		"broker":      s.Broker(0),
		"proxy":       s.Proxy(),
	} {
		addresses := listeners(t, p.PID())
		if len(addresses) == 0 {
			t.Errorf("%s: got no listener, want some", name)
		}
		for _, address := range addresses {
			if !slices.Contains([]string{"0100007F", "0000000000000000FFFF00000100007F"}, address) {
				t.Errorf("%s listens on %s, want 127.0.0.1 only", name, address)
			}
		}
	}

	for name, others := range map[string]os.FileMode{
		".":                 0o066,
		"rocketmq":          0o077,
		"log":               0o077,
		"postgres/data":     0o077,
		"postgres-password": 0o077,
	} {
		info, err := os.Stat(filepath.Join(o.Dir, name))
		if err != nil || info.Mode().Perm()&others != 0 {
			t.Errorf("%s: got %v (%v), want no access for others", name, info.Mode(), err)
		}
	}
}

// listeners returns the local addresses on which a process listens, from /proc.
func listeners(t *testing.T, pid int) (addresses []string) {
	t.Helper()

	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	if err != nil {
		t.Fatal(err)
	}

	sockets := make(map[string]bool)
	for _, file := range files {
		if target, err := os.Readlink(file); err == nil {
			sockets[strings.TrimSuffix(strings.TrimPrefix(target, "socket:["), "]")] = true
		}
	}

	for _, table := range []string{"tcp", "tcp6"} {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			const (
				local     = 1
				state     = 3
				inode     = 9
				listening = "0A"
			)
			if f := strings.Fields(line); len(f) > inode && f[state] == listening && sockets[f[inode]] {
				address, _, _ := strings.Cut(f[local], ":")
				addresses = append(addresses, address)
			}
		}
	}

	return addresses
}

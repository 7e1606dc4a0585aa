package devstack

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// A PostgreSQL cluster (data directory) that cannot be in its stack's directory
// is in externalParent, under a name that matches externalPattern. Its file ownerFile
// has the path of the stack's directory.
const (
	externalParent  = "/var/lib/txsvc" // not /var/tmp, because systems remove old files there
	externalPattern = "postgres-*"
	ownerFile       = "belongs-to"
)

// clusterHome returns the directory of the PostgreSQL cluster: Dir/postgres or,
// if the cluster's owner cannot reach Dir, a directory in externalParent to which
// Dir/postgres links; see the package comment.
func clusterHome(d *stateDir, o *owner) (string, error) {
	link := d.join("postgres")
	if o == nil {
		return link, os.MkdirAll(link, 0o700)
	}

	if home, err := filepath.EvalSymlinks(link); err == nil && o.canEnter(home) {
		return home, updateOwnerFile(home, d.path)
	}

	removeAbandoned()

	if err := os.Chmod(d.path, 0o711); err != nil { // this lets the owner pass through, and not list the directory
		return "", err
	}
	if err := os.MkdirAll(link, 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}

	if o.canEnter(link) {
		return link, nil
	}
	return createExternalHome(d, link, o)
}

// createExternalHome creates a directory for the cluster outside of Dir. It
// returns an error if Dir already has a cluster, which another user created or
// somebody moved there.
func createExternalHome(d *stateDir, link string, o *owner) (string, error) {
	if err := os.Remove(link); err != nil {
		return "", fmt.Errorf("the user %s cannot reach the cluster in %s: %w", o.name, link, err)
	}

	if err := os.MkdirAll(externalParent, 0o755); err != nil {
		return "", err
	}
	home, err := os.MkdirTemp(externalParent, externalPattern)
	if err != nil {
		return "", err
	}
	if err := os.Chmod(home, 0o711); err != nil {
		return "", err
	}

	if err := os.Symlink(home, link); err != nil {
		return "", err
	}

	// This file comes last, because removeAbandoned ignores directories without it.
	return home, os.WriteFile(filepath.Join(home, ownerFile), []byte(d.path), 0o600)
}

// updateOwnerFile writes dir into the cluster's ownerFile, because the stack's
// directory may have been moved.
func updateOwnerFile(home, dir string) error {
	path := filepath.Join(home, ownerFile)
	if !exists(path) { // the cluster is in the stack's directory
		return nil
	}
	return os.WriteFile(path, []byte(dir), 0o600)
}

// removeAbandoned removes clusters whose stack's directory is gone. If the
// parent directory is also missing, it may be on a disk that is not mounted, so
// removeAbandoned keeps the cluster, unless the directory was a temporary one.
// The next call tries again if something cannot be removed.
func removeAbandoned() {
	homes, _ := filepath.Glob(filepath.Join(externalParent, externalPattern)) // the pattern is well-formed
	for _, home := range homes {
		dir, err := os.ReadFile(filepath.Join(home, ownerFile))
		// The file is empty while another process writes it.
		if err != nil || len(dir) == 0 {
			continue
		}

		mayBeUnmounted := !exists(filepath.Dir(string(dir))) && !strings.HasPrefix(string(dir), os.TempDir()+"/")
		if mayBeUnmounted {
			continue
		}

		if target, _ := os.Readlink(filepath.Join(string(dir), "postgres")); target != home {
			_ = os.RemoveAll(home)
		}
	}
}

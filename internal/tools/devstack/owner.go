package devstack

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"
)

// owner is the unprivileged user that runs PostgreSQL if this process is root.
type owner struct {
	name     string
	uid, gid uint32
}

// clusterOwner looks up the user that runs PostgreSQL. It returns nil if this
// process is not root: PostgreSQL then runs as the current user.
func clusterOwner(name string) (*owner, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}

	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("PostgreSQL does not run as root, and its user is unknown: %w", err)
	}

	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("user id of %s: %w", name, err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("group id of %s: %w", name, err)
	}

	if uid == 0 {
		return nil, fmt.Errorf("PostgreSQL does not run as root: %s is root too", name)
	}

	return &owner{name: name, uid: uint32(uid), gid: uint32(gid)}, nil
}

func (o *owner) credential() *syscall.Credential {
	if o == nil {
		return nil
	}
	return &syscall.Credential{Uid: o.uid, Gid: o.gid}
}

// chown makes o the owner of path. It does nothing if o is nil.
func (o *owner) chown(path string) error {
	if o == nil {
		return nil
	}

	if err := os.Chown(path, int(o.uid), int(o.gid)); err != nil {
		return fmt.Errorf("giving %s to %s: %w", path, o.name, err)
	}
	return nil
}

// canEnter reports whether the owner can enter dir. It tries to do so, because
// the answer depends on the permissions of all parents, on access lists and on
// mounts.
func (o *owner) canEnter(dir string) bool {
	if o == nil {
		return true
	}

	cmd := exec.CommandContext(context.Background(), "/bin/sh", "-c", `cd "$1"`, "sh", dir)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: o.credential()}
	return cmd.Run() == nil
}

package rig

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Unpack writes the files of a commit into dir, and creates dir if it is missing.
// repository is any directory of a clone.
func Unpack(ctx context.Context, repository, commit, dir string) error {
	top, err := exec.CommandContext(ctx, "git", "-C", repository, "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return fmt.Errorf("commit %s needs the repository and its history: git rev-parse: %w", commit, err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	archive, err := filepath.Abs(filepath.Join(dir, "source.tar"))
	if err != nil {
		return err
	}

	git := exec.CommandContext(ctx, "git", "-C", strings.TrimSpace(string(top)), "archive", "--output="+archive, commit)
	if out, err := git.CombinedOutput(); err != nil {
		return fmt.Errorf("reading commit %s, which a shallow clone gets with `git fetch --unshallow`: %w\n%s", commit, err, out)
	}
	if out, err := exec.CommandContext(ctx, "tar", "-xf", archive, "-C", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("unpacking commit %s: %w\n%s", commit, err, out)
	}

	return os.Remove(archive)
}

package devstack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// leftoversTimeout is how long a start waits for processes of an earlier run that
// was killed. Their watchdogs need at most 12 s to end them.
const leftoversTimeout = 30 * time.Second

// stateDir is Options.Dir. Only one run at a time can lock it.
type stateDir struct {
	path     string
	run      *os.File // locked by the run itself
	children *os.File // the run and all watchdogs share this lock
}

// openStateDir creates and locks the directory. It waits for processes that a
// killed run has left. If another run is using the directory, it returns an
// error.
func openStateDir(ctx context.Context, path string, progress func(string)) (*stateDir, error) {
	for _, private := range []string{"log", "rocketmq"} { // the brokers' stores and logs may contain payloads
		dir := filepath.Join(path, private)
		// An existing directory may have wider permissions.
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700)); err != nil {
			return nil, fmt.Errorf("making the state directory: %w", err)
		}
	}

	run, err := os.OpenFile(filepath.Join(path, "run.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the state directory's lock: %w", err)
	}
	if err := tryLock(run, syscall.LOCK_EX); err != nil {
		defer run.Close()
		return nil, lockError(path, run, err)
	}

	d := &stateDir{path: path, run: run}
	if err := d.writePID(); err != nil {
		d.close()
		return nil, err
	}
	if err := d.awaitLeftovers(ctx, progress); err != nil {
		d.close()
		return nil, err
	}

	return d, nil
}

func lockError(path string, run *os.File, err error) error {
	if !errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("locking %s: %w", path, err)
	}

	pid := make([]byte, 16)
	n, _ := run.ReadAt(pid, 0) // an error only makes the message less exact
	return fmt.Errorf("%s is in use by another run (process %s): stop it, or take another directory",
		path, strings.TrimSpace(string(pid[:n])))
}

func (d *stateDir) writePID() error {
	if err := d.run.Truncate(0); err != nil {
		return fmt.Errorf("noting the run: %w", err)
	}
	if _, err := d.run.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0); err != nil {
		return fmt.Errorf("noting the run: %w", err)
	}
	return nil
}

// awaitLeftovers first takes the children's lock exclusively, which proves that
// no watchdog of an earlier run is left. Then it shares the lock with the new
// watchdogs.
func (d *stateDir) awaitLeftovers(ctx context.Context, progress func(string)) error {
	f, err := os.OpenFile(filepath.Join(d.path, "children.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("opening the children's lock: %w", err)
	}
	d.children = f

	ctx, cancel := context.WithTimeout(ctx, leftoversTimeout)
	defer cancel()

	waiting := func() { progress("waiting for the processes of a former run to end") }
	if err := awaitLock(ctx, f, syscall.LOCK_EX, waiting); err != nil {
		return fmt.Errorf("processes of a former run in %s do not end: %w", d.path, err)
	}

	return tryLock(f, syscall.LOCK_SH)
}

func (d *stateDir) close() {
	for _, f := range []*os.File{d.children, d.run} {
		if f != nil {
			_ = f.Close() // releases the lock
		}
	}
}

func (d *stateDir) join(elem ...string) string {
	return filepath.Join(append([]string{d.path}, elem...)...)
}

// log returns the path of a new log file of this run.
func (d *stateDir) log(name string) string {
	path := d.join("log", name+".log")
	_ = os.Remove(path) // if this fails, the output is added to the old file
	return path
}

func tryLock(f *os.File, how int) error {
	return syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
}

// awaitLock takes the lock as soon as it is free. If the lock is busy, it calls
// the function waiting once.
func awaitLock(ctx context.Context, f *os.File, how int, waiting func()) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	for first := true; ; first = false {
		err := tryLock(f, how)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return err
		}
		if first {
			waiting()
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// readJSON reads a file into v. If the file is missing, v stays unchanged.
func readJSON(path string, v any) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// writeFile replaces the file completely or not at all.
func writeFile(path string, data []byte, mode os.FileMode) error {
	next := path + ".new"
	if err := os.WriteFile(next, data, mode); err != nil {
		return err
	}
	return os.Rename(next, path)
}

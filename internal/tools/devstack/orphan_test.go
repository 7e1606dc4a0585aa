//go:build full || long

package devstack_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	osexec "os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
)

// childOptionsEnv is an environment variable that turns this test binary into a
// program that runs a stack until it is killed.
const childOptionsEnv = "DEVSTACK_TEST_OPTIONS"

type childOptions struct{ Dir, CacheDir string }

// report is what runStack prints when its stack is ready.
type report struct {
	URL         string
	Nameservers []string
	PIDs        []int
}

func TestMain(m *testing.M) {
	if options := os.Getenv(childOptionsEnv); options != "" {
		panic(runStack(options)) // runStack only returns after an error
	}
	m.Run()
}

func runStack(options string) error {
	var given childOptions
	if err := json.Unmarshal([]byte(options), &given); err != nil {
		return err
	}

	o := fastOptions(given.Dir)
	o.CacheDir = given.CacheDir
	s, err := devstack.Start(context.Background(), o)
	if err != nil {
		return err
	}

	r := report{
		URL:         s.DatabaseURL(),
		Nameservers: s.Nameservers(),
		PIDs:        []int{s.Postgres().PID(), s.Namesrv().PID(), s.Broker(0).PID()},
	}
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		return err
	}

	select {} // until killed
}

// child is a second process of this test binary, which runs a stack; see
// childOptionsEnv.
type child struct {
	report
	cmd *osexec.Cmd
}

func startChild(t *testing.T, binary string, o childOptions, as *syscall.Credential) *child {
	t.Helper()

	options, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}

	cmd := osexec.Command(binary)
	cmd.Env = append(os.Environ(), childOptionsEnv+"="+string(options))
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: as}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	a := &child{cmd: cmd}
	t.Cleanup(func() {
		a.kill()
		a.awaitEnd(t, o.Dir) // before the test removes the directory
	})

	line, err := bufio.NewReader(out).ReadBytes('\n')
	if err != nil {
		t.Fatalf("the other process has not started its stack: %v", err)
	}
	if err := json.Unmarshal(line, &a.report); err != nil {
		t.Fatal(err)
	}

	return a
}

// kill kills the process, and leaves its children alone.
func (a *child) kill() {
	_ = a.cmd.Process.Kill()
	_ = a.cmd.Wait()
}

// pauseAll stops all processes of the stack, including PostgreSQL's children.
func (a *child) pauseAll(t *testing.T) {
	t.Helper()
	for _, pid := range a.PIDs {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}

	children := devstack.ChildrenOf(a.PIDs[0]) // the parent has been stopped first, so that it starts no more children
	if len(children) < 3 {
		t.Fatalf("got PostgreSQL's processes %v, want several", children)
	}

	for _, pid := range children {
		_ = syscall.Kill(pid, syscall.SIGSTOP) // the session may have just ended
	}
	a.PIDs = append(a.PIDs, children...)
}

func (a *child) awaitEnd(t *testing.T, dir string) {
	t.Helper()
	for _, pid := range a.PIDs {
		await.True(t, 20*time.Second, fmt.Sprintf("process %d is gone", pid), func() bool {
			return !devstack.Lives(pid)
		})
	}

	await.True(t, 30*time.Second, "nothing of the directory runs", func() bool { return len(processesIn(t, dir)) == 0 })
}

// If the process that runs a stack is killed, all its children end, even paused
// ones. A new start in the same directory waits for them, and finds all
// committed rows.
func TestKilledParentLeavesNothing(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	o := childOptions{Dir: tempDir(t)}
	first := startChild(t, self, o, nil)
	exec(t, first.URL, "create table kept as select 42 as n")

	first.pauseAll(t)
	first.kill()
	first.awaitEnd(t, o.Dir)

	second := startChild(t, self, o, nil)
	second.kill()

	again := fastOptions(o.Dir)
	again.DatabaseOnly = true
	third := startStack(t, again) // at once, while the killed processes are still ending

	if got := mustQuery[int](t, third.DatabaseURL(), "select n from kept"); got != 42 {
		t.Errorf("got %d, want 42", got)
	}
	if third.DatabaseURL() != first.URL {
		t.Errorf("got %s, want %s as at first", third.DatabaseURL(), first.URL)
	}

	for _, pid := range second.PIDs {
		if devstack.Lives(pid) {
			t.Errorf("process %d of the killed run is alive", pid)
		}
	}
}

// If this process is root, PostgreSQL runs as another user, even if that user
// cannot enter the stack's directory. Its cluster is removed after that
// directory is gone.
func TestRootInAPrivateDirectory(t *testing.T) {
	t.Parallel()

	if os.Geteuid() != 0 {
		t.Log("not root: the stack runs as ourselves, which the other tests show")
		return
	}

	private := tempDir(t) // mode 0700: only root can enter it
	o := fastOptions(filepath.Join(private, "state"))
	o.DatabaseOnly = true
	s := startStack(t, o)

	info, err := os.Stat(fmt.Sprintf("/proc/%d", s.Postgres().PID()))
	if err != nil {
		t.Fatal(err)
	}
	if uid := info.Sys().(*syscall.Stat_t).Uid; uid == 0 {
		t.Error("PostgreSQL runs as root")
	}

	home, err := os.Readlink(filepath.Join(o.Dir, "postgres"))
	if err != nil {
		t.Fatal(err)
	}
	if mode := modeOf(t, private); mode != 0o700 {
		t.Errorf("got mode %o of a directory that is not ours, want 700 as before", mode)
	}

	exec(t, s.DatabaseURL(), "create table kept as select 42 as n")
	s.Kill()

	moved := filepath.Join(private, "moved")
	if err := os.Rename(o.Dir, moved); err != nil {
		t.Fatal(err)
	}

	// Other tests start stacks, which remove abandoned clusters. The link
	// protects this one until its next start.
	old := o.Dir
	if err := os.Symlink(moved, old); err != nil {
		t.Fatal(err)
	}

	o.Dir = moved
	s = startStack(t, o)
	if err := os.Remove(old); err != nil {
		t.Fatal(err)
	}

	devstack.RemoveAbandoned() // must keep the cluster: the stack's directory was moved, not deleted
	if got := mustQuery[int](t, s.DatabaseURL(), "select n from kept"); got != 42 {
		t.Errorf("got %d, want 42", got)
	}

	s.Kill()
	// Below os.TempDir, RemoveAbandoned does not suspect an unmounted disk.
	if err := os.RemoveAll(private); err != nil {
		t.Fatal(err)
	}

	devstack.RemoveAbandoned()
	if _, err := os.Stat(home); !os.IsNotExist(err) {
		t.Errorf("%s: got %v, want it removed once its stack's directory is gone", home, err)
	}
}

func modeOf(t *testing.T, path string) os.FileMode {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Mode().Perm()
}

// Running as root is a special case. So this test starts a stack as an
// unprivileged user, even if the tests run as root.
func TestUnprivileged(t *testing.T) {
	t.Parallel()

	if os.Geteuid() != 0 {
		t.Log("not root: all tests show it")
		return
	}

	nobody := credential(t, "nobody")
	dir := tempDir(t)
	if err := os.Chown(dir, int(nobody.Uid), int(nobody.Gid)); err != nil {
		t.Fatal(err)
	}

	cache, err := devstack.InstalledCache(contextWithTimeout(t, 2*time.Minute))
	if err != nil {
		t.Fatal(err)
	}

	o := childOptions{Dir: filepath.Join(dir, "state"), CacheDir: cache}
	a := startChild(t, reachableSelf(t, dir), o, nobody)
	if got := mustQuery[int](t, a.URL, "select 1"); got != 1 {
		t.Errorf("got %d, want 1", got)
	}

	a.kill()
	a.awaitEnd(t, o.Dir)
}

func credential(t *testing.T, name string) *syscall.Credential {
	t.Helper()
	u, err := user.Lookup(name)
	if err != nil {
		t.Fatal(err)
	}

	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}

	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// reachableSelf returns a copy of this test binary that every user can run.
func reachableSelf(t *testing.T, dir string) string {
	t.Helper()

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, "another")
	// A child that another test forks now would inherit the open file, and
	// starting the copy would fail with "text file busy".
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, program, 0o755); err != nil {
		t.Fatal(err)
	}

	return path
}

package devstack

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
)

// waitScript is a shell script with which each child begins. It waits for a line
// on standard input, which launch writes once the watchdog is ready, and then
// executes the real program. If the parent dies before that, the script ends.
const waitScript = `read -r go || exit 1; exec "$@" </dev/null`

// watchdogScript ends process $1 when its own standard input closes without a
// line. It sends signal $2 at once, signal $3 after 5 s, and SIGKILL after 12
// s. SIGCONT makes a paused process see the signal. A zombie counts as ended,
// because in many containers process 1 never reaps it.
const watchdogScript = `
trap '' HUP INT QUIT TERM
if read -r dismissed; then exit 0; fi
lives() {
  kill -0 "$1" || return 1
  [ -r "/proc/$1/stat" ] || return 0
  read -r pid name state rest <"/proc/$1/stat" && [ "$state" != Z ]
}
kill -"$2" "$1"; kill -CONT "$1"
tenths=0
while lives "$1" && [ "$tenths" -lt 150 ]; do
  tenths=$((tenths + 1))
  [ "$tenths" -eq 50 ] && kill -"$3" "$1"
  [ "$tenths" -ge 120 ] && kill -KILL "$1"
  sleep 0.1
done 2>/dev/null
`

// watchdog ends a child when this process dies; see the package comment.
type watchdog struct {
	cmd  *exec.Cmd
	pipe *os.File // write end of the watchdog's standard input; only this process has it
}

// newWatchdog starts a watchdog for the process pid. lock is a locked file. The watchdog
// keeps it locked as long as it lives, so that a later run knows that a child
// may still be there.
func newWatchdog(pid int, first, second syscall.Signal, lock *os.File) (*watchdog, error) {
	read, write, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("opening the watchdog's pipe: %w", err)
	}
	defer read.Close()

	cmd := exec.CommandContext(context.Background(), "/bin/sh", "-c", watchdogScript, "txsvc-watchdog",
		strconv.Itoa(pid), signalNumber(first), signalNumber(second))
	cmd.Dir = "/"
	cmd.Stdin = read
	cmd.ExtraFiles = []*os.File{lock}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	if err := cmd.Start(); err != nil {
		_ = write.Close()
		return nil, fmt.Errorf("starting the watchdog: %w", err)
	}

	return &watchdog{cmd: cmd, pipe: write}, nil
}

// dismiss ends the watchdog and leaves the child alone. It waits for the watchdog.
func (w *watchdog) dismiss() {
	_, _ = w.pipe.WriteString("dismissed\n") // the watchdog may be dead
	_ = w.pipe.Close()
	_ = w.cmd.Wait()
}

func signalNumber(s syscall.Signal) string { return strconv.Itoa(int(s)) }

// launch starts a child with a watchdog. The child does not run its program before
// the watchdog is ready, so it never outlives this process.
func launch(sp Spec, lock *os.File) (*running, error) {
	out, err := os.OpenFile(sp.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening its log: %w", err)
	}
	defer out.Close()

	info, err := out.Stat()
	if err != nil {
		return nil, fmt.Errorf("opening its log: %w", err)
	}

	read, write, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("opening its pipe: %w", err)
	}
	defer read.Close()
	defer write.Close() // if no line was written, the child ends

	cmd := exec.CommandContext(context.Background(), "/bin/sh",
		append([]string{"-c", waitScript, sp.Name}, sp.Args...)...)
	cmd.Dir = sp.Dir
	cmd.Env = sp.Env
	cmd.Stdin = read
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: sp.owner.credential()}
	if err := withTimerSlack(sp.timerSlack, cmd.Start); err != nil {
		return nil, err
	}

	w, err := newWatchdog(cmd.Process.Pid, sp.stopSignal, sp.immediateSignal, lock)
	if err != nil {
		_ = write.Close()
		_ = cmd.Wait()
		return nil, err
	}

	r := &running{cmd: cmd, watchdog: w, logOffset: info.Size(), done: make(chan struct{})}
	if _, err := write.WriteString("go\n"); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		w.dismiss()
		return nil, fmt.Errorf("releasing it: %w", err)
	}

	return r, nil
}

package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// maxThreadName is the length to which Linux shortens the names of threads.
const maxThreadName = 15

// PauseThread stops the thread with this name until resume is called. The other
// threads of the process continue. It stops the thread within a system call,
// because Java's garbage collector would otherwise wait for it. PauseThread
// traces the thread, so it fails without the permission to trace, or if another
// process already traces this one.
func PauseThread(p *devstack.Process, name string) (resume func(), err error) {
	pid := p.PID()
	tid, err := findThread(pid, name)
	if err != nil {
		return nil, err
	}

	stopped := make(chan error)
	done := make(chan struct{})
	ended := make(chan struct{})
	go func() { // only the thread that traces another one can release it
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(ended)

		err := stopInSyscall(pid, tid)
		stopped <- err
		if err == nil {
			<-done
			_ = syscall.PtraceDetach(tid)
		}
	}()

	if err := <-stopped; err != nil {
		return nil, fmt.Errorf("stopping thread %s of %s: %w", name, p.Spec().Name, err)
	}

	return func() {
		close(done)
		<-ended
	}, nil
}

func findThread(pid int, name string) (int, error) {
	names, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/comm", pid))
	if err != nil {
		return 0, err
	}

	for _, path := range names {
		comm, err := os.ReadFile(path)
		if err == nil && strings.TrimSpace(string(comm)) == name[:min(len(name), maxThreadName)] {
			var tid int
			_, err := fmt.Sscan(filepath.Base(filepath.Dir(path)), &tid)
			return tid, err
		}
	}

	return 0, fmt.Errorf("process %d has no thread %s", pid, name)
}

// stopInSyscall stops the thread with ptrace, and tries again until it catches
// the thread within a system call.
func stopInSyscall(pid, tid int) error {
	for range 1000 {
		if err := syscall.PtraceAttach(tid); err != nil {
			return err
		}
		if _, err := syscall.Wait4(tid, nil, syscall.WALL, nil); err != nil {
			return err
		}

		call, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/syscall", pid, tid))
		if err == nil && !strings.HasPrefix(string(call), "-1") && !strings.HasPrefix(string(call), "running") {
			return nil
		}

		if err := syscall.PtraceDetach(tid); err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}

	return errors.New("it does not wait for anything")
}

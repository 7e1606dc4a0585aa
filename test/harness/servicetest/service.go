package servicetest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// Service is a running txsvc.
type Service struct {
	T    *testing.T
	URL  string
	Cmd  *exec.Cmd
	Log  *LogBuffer
	Done chan struct{} // closed when the process has ended
}

// Start starts the service and waits until it accepts requests. extra has more
// variables in the form NAME=value.
func (e *Env) Start(extra ...string) *Service {
	e.T.Helper()

	path := e.Binary
	if path == "" {
		var err error
		path, err = Binary()
		if err != nil {
			e.T.Fatal(err)
		}
	}

	s := &Service{
		T:    e.T,
		Cmd:  exec.Command(path, "serve"),
		Log:  &LogBuffer{Addr: make(chan string, 1)},
		Done: make(chan struct{}),
	}
	s.Cmd.Env = append(os.Environ(),
		"TXSVC_LISTEN=127.0.0.1:0",
		"TXSVC_DRAIN_DELAY=0s",
		"TXSVC_DATABASE_URL="+e.serviceURL(),
		"TXSVC_NAMESERVERS="+strings.Join(e.Nameservers, ","),
		"TXSVC_ROCKETMQ_GROUP="+e.Group,
		"TXSVC_CONFIG="+e.Config,
		"TXSVC_ROCKETMQ_TRANSPORT="+e.Transport,
		"GORACE=halt_on_error=1",
		TimingVariable(e.Timing))
	s.Cmd.Env = append(s.Cmd.Env, extra...)
	s.Cmd.Stderr = s.Log

	// Linux shares the cores among sessions, and each server of the stack has
	// its own. An orphan ends when it logs to the closed pipe.
	s.Cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	if err := s.Cmd.Start(); err != nil {
		e.T.Fatal(err)
	}
	go func() {
		_ = s.Cmd.Wait()
		close(s.Done)
	}()

	e.T.Cleanup(func() {
		s.Kill()
		if e.T.Failed() {
			size := 1200 // long logs bury the other failures of a run
			if testing.Verbose() {
				size = 8000
			}
			e.T.Logf("log of the service:\n%s", Tail(s.Log.String(), size))
		}
	})

	select {
	case addr := <-s.Log.Addr:
		s.URL = "http://" + addr
	case <-s.Done:
		e.T.Fatalf("the service ended: %s", s.Log)
	case <-time.After(patient.Timeout):
		e.T.Fatalf("the service did not begin to serve: %s", s.Log)
	}

	return s
}

// Replicas starts n services, and waits until they are ready.
func (e *Env) Replicas(n int, extra ...string) (all []*Service) {
	e.T.Helper()

	for range n {
		all = append(all, e.Start(extra...))
	}

	for _, s := range all {
		s.Ready()
	}
	return all
}

// Signal sends a signal. After SIGSTOP, it waits until the process has stopped.
func (s *Service) Signal(sig syscall.Signal) {
	s.T.Helper()

	if err := s.Cmd.Process.Signal(sig); err != nil {
		s.T.Fatal(err)
	}
	if sig == syscall.SIGSTOP {
		await.Success(s.T, ReadyTimeout, s.checkStopped)
	}
}

// checkStopped returns an error until SIGSTOP has stopped every thread. On a loaded
// machine, some threads run on for a while.
func (s *Service) checkStopped() error {
	stats, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.Cmd.Process.Pid))
	if err != nil {
		return err
	}

	for _, name := range stats {
		stat, err := os.ReadFile(name)
		if err != nil {
			continue // the thread has ended
		}
		if _, rest, _ := strings.Cut(string(stat), ") "); !strings.HasPrefix(rest, "T") {
			return fmt.Errorf("a thread still runs: %s", stat)
		}
	}

	return nil
}

// Kill ends the process with SIGKILL, and waits for it.
func (s *Service) Kill() {
	_ = s.Cmd.Process.Signal(syscall.SIGCONT)
	_ = s.Cmd.Process.Kill()
	<-s.Done
}

// AwaitDeath waits until a failpoint has killed the process.
func (s *Service) AwaitDeath() {
	s.T.Helper()
	select {
	case <-s.Done:
	case <-time.After(patient.Timeout):
		s.T.Fatal("the process did not die at its failpoint: fewer requests came to it than planned")
	}
}

// Stop stops the service like an operator, and fails the test unless it exits
// without an error.
func (s *Service) Stop() {
	s.T.Helper()

	_ = s.Cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-s.Done:
		if !s.Cmd.ProcessState.Success() {
			s.T.Errorf("the service ended with %s\n%s", s.Cmd.ProcessState, Tail(s.Log.String(), 3000))
		}
	case <-time.After(patient.Timeout):
		s.T.Fatal("the service did not end on SIGTERM")
	}
}

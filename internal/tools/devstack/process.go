package devstack

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// stopTimeout is the longest time for an orderly stop.
const stopTimeout = 30 * time.Second

// Spec describes a [Process]: its program, its environment, and the signals
// that end it.
type Spec struct {
	Name    string // for logs and errors
	Args    []string
	Dir     string
	Env     []string
	Log     string       // the file for stdout and stderr
	Prepare func() error // called before each launch; nil: nothing
	// Ready returns nil when the process serves requests. After an error it is
	// called again, until the process or the context of the start has ended.
	Ready func(ctx context.Context, p *Process) error

	broker, addr    string // of a broker: how name servers list it
	owner           *owner // the user that runs the process; nil: the current user
	stopSignal      syscall.Signal
	immediateSignal syscall.Signal
	maxStarts       int  // how often Start launches a process that ends before it is ready; 0: once
	withChildren    bool // also pause and kill its child processes

	timerSlack time.Duration // see Options.TimerSlack
	// dataSaved reports whether a stopping process has saved its data, so that
	// Stop may kill it. If it is nil, Stop waits for the process to exit.
	dataSaved func() bool
}

// Process is a child of the stack. Tests can end, kill, pause and start it
// again. Its data and ports stay the same. Its methods may be called
// concurrently.
type Process struct {
	spec   Spec
	lock   *os.File // the watchdog keeps it locked as long as the child may live
	logger *slog.Logger

	mu  sync.Mutex
	run *running // nil before the first start
}

// running is a process from one start to its end.
type running struct {
	cmd       *exec.Cmd
	watchdog  *watchdog
	logOffset int64 // where its output begins in the log file
	// The process was ready, and nobody has asked it to end, so its end will be
	// logged; guarded by Process.mu.
	watched bool
	done    chan struct{}
	state   *os.ProcessState // valid after done is closed
}

func (s *Stack) newProcess(sp Spec) *Process {
	return &Process{spec: sp, lock: s.dir.children, logger: s.opts.Logger}
}

// Start starts the process and returns when it is ready. If it fails, it kills
// the process.
func (p *Process) Start(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := p.startOnce(ctx)
		if attempt >= p.spec.maxStarts || !errors.Is(err, errEnded) {
			return err
		}
	}
}

func (p *Process) startOnce(ctx context.Context) error {
	r, err := p.launch()
	if err != nil {
		return fmt.Errorf("starting %s: %w", p.spec.Name, err)
	}

	if err := p.awaitReady(ctx, r); err != nil {
		p.Kill()
		return fmt.Errorf("starting %s: %w", p.spec.Name, err)
	}
	return nil
}

func (p *Process) launch() (*running, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.run != nil && !p.run.hasEnded() {
		return nil, errors.New("it runs already")
	}

	if p.spec.Prepare != nil {
		if err := p.spec.Prepare(); err != nil {
			return nil, err
		}
	}
	r, err := launch(p.spec, p.lock)
	if err != nil {
		return nil, err
	}

	p.run = r
	go p.reap(r)
	return r, nil
}

// reap waits for the end of the child, and then dismisses its watchdog.
func (p *Process) reap(r *running) {
	_ = r.cmd.Wait() // ProcessState has the result
	r.watchdog.dismiss()

	p.mu.Lock()
	unexpected := r.watched
	p.mu.Unlock()

	r.state = r.cmd.ProcessState
	if unexpected {
		p.logger.Error("a process of the stack exited unexpectedly",
			"process", p.spec.Name, "state", r.state.String(), "log", p.spec.Log)
	}

	close(r.done)
}

func (r *running) hasEnded() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

func (p *Process) awaitReady(ctx context.Context, r *running) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	for {
		err := p.tryReady(ctx, r)
		if err == nil {
			p.watch(r)
			return nil
		}

		select {
		case <-r.done:
			return p.earlyExitError(r)
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w (last: %w)", context.Cause(ctx), err)
		case <-tick.C:
		}
	}
}

func (p *Process) tryReady(ctx context.Context, r *running) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	if err := p.spec.Ready(ctx, p); err != nil {
		return err
	}

	if r.hasEnded() { // another process may have answered at its port
		return errors.New("it has ended")
	}
	return nil
}

func (p *Process) watch(r *running) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.watched = true
}

// Spec returns the description of the process.
func (p *Process) Spec() Spec {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.spec
}

// PID returns the process id, or 0 if the process is not running.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.run == nil || p.run.hasEnded() {
		return 0
	}
	return p.run.cmd.Process.Pid
}

// Done returns a channel that is closed when the running process ends. It is
// nil before the first start.
func (p *Process) Done() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.run == nil {
		return nil
	}
	return p.run.done
}

// Stop shuts the process down gracefully, and waits for it. When ctx ends
// first, or after 30 s, Stop kills the process and returns an error. If the
// process has already ended, Stop does nothing.
func (p *Process) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	return p.end(ctx, p.spec.stopSignal)
}

func (p *Process) end(ctx context.Context, sig syscall.Signal) error {
	r := p.expectEnd()
	if r == nil {
		return nil
	}

	p.signal(r, sig)
	p.resume(r)

	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-r.done:
			return nil
		case <-ctx.Done():
			p.Kill()
			return fmt.Errorf("%s did not stop in time and was killed: %w", p.spec.Name, context.Cause(ctx))
		case <-tick.C:
			if p.spec.dataSaved != nil && p.spec.dataSaved() {
				p.Kill()
				return nil
			}
		}
	}
}

// Kill ends the process with SIGKILL, and waits for it. For PostgreSQL, that
// includes all sessions. If the process has already ended, Kill does nothing.
func (p *Process) Kill() {
	r := p.expectEnd()
	if r == nil {
		return
	}

	children := p.pause(r)
	for _, pid := range children {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	p.signal(r, syscall.SIGKILL)

	<-r.done
	awaitGone(children)
}

// awaitGone waits for killed processes that are not children of this one.
// PostgreSQL refuses to start as long as an old process still uses its shared
// memory.
func awaitGone(pids []int) {
	deadline := time.Now().Add(5 * time.Second)
	for _, pid := range pids {
		for isAlive(pid) && time.Now().Before(deadline) {
			time.Sleep(5 * time.Millisecond)
		}
	}
}

// expectEnd notes that the end of the process is expected, and returns the
// running process, or nil.
func (p *Process) expectEnd() *running {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.run == nil || p.run.hasEnded() {
		return nil
	}

	p.run.watched = false
	return p.run
}

func (p *Process) current() *running {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.run == nil || p.run.hasEnded() {
		return nil
	}
	return p.run
}

// pause stops the process, and returns its children, which it has also stopped.
// The parent comes first, so that it starts no more children.
func (p *Process) pause(r *running) []int {
	p.signal(r, syscall.SIGSTOP)
	if !p.spec.withChildren {
		return nil
	}

	pids := childrenOf(r.cmd.Process.Pid)
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGSTOP)
	}
	return pids
}

func (p *Process) resume(r *running) {
	if p.spec.withChildren {
		for _, pid := range childrenOf(r.cmd.Process.Pid) {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	}

	p.signal(r, syscall.SIGCONT)
}

// signal uses os.Process, which never signals the id of a process that has
// already been reaped.
func (p *Process) signal(r *running, sig syscall.Signal) {
	if err := r.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		p.logger.Error("failed to signal a process of the stack",
			"process", p.spec.Name, "signal", sig.String(), "error", err)
	}
}

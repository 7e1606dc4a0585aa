package devstack

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
)

// The methods in this file serve only tests, which extend, break and repair a
// stack. They need the private state of its processes.

// Add defines a further process, which ends with the stack. The caller starts
// it. Call Add before others use the stack.
func (s *Stack) Add(sp Spec) *Process {
	s.others = append(s.others, s.newProcess(sp))
	return s.others[len(s.others)-1]
}

// Heal resumes paused processes and starts those that do not run. It returns
// when the whole stack is ready.
func (s *Stack) Heal(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, p := range s.processes() {
		group.Go(func() error { return p.heal(ctx) })
	}

	if err := group.Wait(); err != nil {
		return fmt.Errorf("devstack: %w", err)
	}
	return nil
}

func (p *Process) heal(ctx context.Context) error {
	r := p.current()
	if r == nil {
		return p.Start(ctx)
	}

	p.resume(r)
	if err := p.awaitReady(ctx, r); err != nil {
		return fmt.Errorf("healing %s: %w", p.spec.Name, err)
	}
	return nil
}

// StopImmediate ends the process fast. PostgreSQL closes its sessions without a
// checkpoint, and recovers at the next start. Other processes are killed.
func (p *Process) StopImmediate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	return p.end(ctx, p.spec.immediateSignal)
}

// Pause stops the process with SIGSTOP. For PostgreSQL, that includes all
// sessions. Its connections stay open, but it does not answer.
func (p *Process) Pause() {
	if r := p.current(); r != nil {
		for _, pid := range append(p.pause(r), r.cmd.Process.Pid) {
			awaitStopped(pid)
		}
	}
}

// Resume lets a paused process continue.
func (p *Process) Resume() {
	if r := p.current(); r != nil {
		p.resume(r)
	}
}

// Reconfigure uses the Prepare and Env of sp from the next start on.
func (p *Process) Reconfigure(sp Spec) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spec.Prepare = sp.Prepare
	p.spec.Env = sp.Env
}

// ReconfigureBroker changes the i-th broker from its next start on. config has
// more lines for its broker.conf, and env has variables for its environment
// (NAME=value). They override those with which the stack was started. Nil
// removes earlier changes.
func (s *Stack) ReconfigureBroker(i int, config map[string]string, env []string) {
	sp := brokerSpec(s, i, config)
	sp.Env = append(sp.Env, env...)
	s.brokers[i].Reconfigure(sp)
}

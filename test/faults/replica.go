package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/test/harness/rig"
)

// replica is a process of the service, or the shop, with its own port and its
// own links.
type replica struct {
	name   string
	binary string
	listen string
	env    []string
	log    string // name of its log file
	marks  *tally // takes the output of the shop; nil for the service
	links  map[string]*rig.Link
	hidden atomic.Pointer[string] // the broker that linkOther currently removes from the name server's replies

	mu        sync.Mutex
	process   *rig.Process  // the latest; nil before the first start
	done      chan struct{} // closed when its exit is recorded
	exits     []string      // descriptions of unexpected exits
	shouldRun bool          // the process should be running
}

// The names of the links to servers that are not brokers.
const (
	linkDatabase   = "database"
	linkNameserver = "name server"
)

func (r *replica) url() string { return "http://" + r.listen }

// startTimeout is how long a process may take until it serves requests. The
// process itself waits 10 s for brokers that it cannot reach.
const startTimeout = 60 * time.Second

// start starts the process, and returns when it serves requests, even if it
// cannot reach all servers. extra has more variables for its environment, in
// the form NAME=value.
func (r *replica) start(ctx context.Context, extra ...string) error {
	p, err := r.launch(extra)
	if err != nil {
		return fmt.Errorf("starting %s: %w", r.name, err)
	}

	err = p.Await(ctx, "/healthz", startTimeout)
	diedAtFailpoint := len(extra) > 0 && p.State() != nil
	if err != nil && !diedAtFailpoint {
		return fmt.Errorf("starting %s: %w; see %s", r.name, err, r.log)
	}
	return nil
}

func (r *replica) launch(extra []string) (*rig.Process, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.process != nil && r.process.State() == nil {
		return nil, errors.New("it runs already")
	}

	// Where sessions have no shares of their own, as in containers, the replicas need a
	// lower priority. Otherwise, restarted servers would not get ready under the load.
	program := rig.Program{
		Args:    []string{"nice", "-n", "8", r.binary, "serve"},
		Env:     slices.Concat(r.env, extra),
		Address: r.listen,
		Log:     r.log,
	}
	if r.marks != nil {
		program.Stdout = r.marks
	}

	p, err := rig.Launch(program)
	if err != nil {
		return nil, err
	}

	r.process = p
	r.done = make(chan struct{})
	r.shouldRun = len(extra) == 0
	go r.reap(p, r.done)
	return p, nil
}

// reap waits for the process, and records its exit if that was unexpected: a
// panic, a data race, or a service that gives up.
func (r *replica) reap(p *rig.Process, done chan struct{}) {
	<-p.Ended()
	if r.marks != nil {
		r.marks.endAll()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shouldRun {
		r.exits = append(r.exits, fmt.Sprintf("%s ended by itself at %s: %s (see %s)",
			r.name, time.Now().UTC().Format(time.RFC3339), p.State(), r.log))
	}
	close(done)
}

// unexpectedExits returns descriptions of the process's unexpected exits since
// the last call.
func (r *replica) unexpectedExits() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	exits := r.exits
	r.exits = nil
	return exits
}

// probe returns nil if the process answers a GET of the path with 200.
func (r *replica) probe(ctx context.Context, path string) error {
	_, err := r.get(ctx, path)
	return err
}

// get returns the answer to a GET of the path. Any status but 200 is also an error.
func (r *replica) get(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	return rig.Get(ctx, r.listen, path)
}

func (r *replica) ended() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done
}

// signal sends a signal that does not end the process.
func (r *replica) signal(s syscall.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.process.Signal(s)
}

// expectExit records that the process is about to be ended, and returns it. The
// result is nil before the first start.
func (r *replica) expectExit() *rig.Process {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.shouldRun = false
	return r.process
}

func (r *replica) kill() {
	if p := r.expectExit(); p != nil {
		p.Kill()
		<-r.ended()
	}
}

// startAll starts the processes at the same time, even if the suite is interrupted.
func startAll(ctx context.Context, list []*replica) error {
	var starting errgroup.Group
	for _, r := range list {
		starting.Go(func() error { return r.start(context.WithoutCancel(ctx)) })
	}
	return starting.Wait()
}

// stopTimeout is how long a replica may take to exit after SIGTERM. It is longer
// than the slowest request.
const stopTimeout = 60 * time.Second

// stop ends the process with SIGTERM, like an operator.
func (r *replica) stop() error {
	err := r.expectExit().Stop(stopTimeout)
	<-r.ended()
	if err != nil {
		return fmt.Errorf("stopping %s: %w", r.name, err)
	}
	return nil
}

package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/devstack"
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
	links  map[string]*link
	hidden atomic.Pointer[string] // the broker that linkOther currently removes from the name server's replies

	mu        sync.Mutex
	cmd       *exec.Cmd
	done      chan struct{}
	exits     []string // descriptions of unexpected exits
	shouldRun bool     // the process should be running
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
	if err := r.launch(extra); err != nil {
		return fmt.Errorf("starting %s: %w", r.name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		err := r.probe(ctx, "/healthz")
		if err == nil {
			return nil
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("%s does not serve: %w", r.name, err)
		case <-r.ended():
			if len(extra) > 0 { // the process has already died at its failpoint
				return nil
			}
			return fmt.Errorf("%s ended at its start, see %s", r.name, r.log)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (r *replica) launch(extra []string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.done != nil {
		select {
		case <-r.done:
		default:
			return errors.New("it runs already")
		}
	}

	log, err := os.OpenFile(r.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	fmt.Fprintf(log, "--- started at %s %s\n", time.Now().UTC().Format(time.RFC3339Nano), strings.Join(extra, " "))

	// Where sessions have no shares of their own, as in containers, the replicas need a
	// lower priority. Otherwise, restarted servers would not get ready under the load.
	cmd := exec.CommandContext(context.Background(), "nice", "-n", "8", r.binary, "serve")
	cmd.Env = slices.Concat(os.Environ(), r.env, extra)
	cmd.Stdout = log
	cmd.Stderr = log
	if r.marks != nil {
		cmd.Stdout = r.marks
	}
	cmd.SysProcAttr = childProcAttr()

	if err := cmd.Start(); err != nil {
		return err
	}

	r.cmd = cmd
	r.done = make(chan struct{})
	r.shouldRun = len(extra) == 0
	go r.reap(cmd, r.done)
	return nil
}

// reap waits for the process, and records its exit if that was unexpected: a
// panic, a data race, or a service that gives up.
func (r *replica) reap(cmd *exec.Cmd, done chan struct{}) {
	_ = cmd.Wait()
	if r.marks != nil {
		r.marks.endAll()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shouldRun {
		r.exits = append(r.exits, fmt.Sprintf("%s ended by itself at %s: %s (see %s)",
			r.name, time.Now().UTC().Format(time.RFC3339), cmd.ProcessState, r.log))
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
func (r *replica) get(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url()+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %d", path, response.StatusCode)
	}
	return answer, err
}

func (r *replica) ended() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done
}

// signal sends a signal. expectExit says that the process is expected to end
// because of it.
func (r *replica) signal(s syscall.Signal, expectExit bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.cmd == nil {
		return
	}
	if expectExit {
		r.shouldRun = false
	}
	_ = r.cmd.Process.Signal(s) // the process may be gone
}

func (r *replica) kill() {
	r.signal(syscall.SIGKILL, true)
	if done := r.ended(); done != nil {
		<-done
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
	r.signal(syscall.SIGTERM, true)

	select {
	case <-r.ended():
		if !r.cmd.ProcessState.Success() {
			return fmt.Errorf("%s ended with %s on SIGTERM, see %s", r.name, r.cmd.ProcessState, r.log)
		}
		return nil
	case <-time.After(stopTimeout):
		r.kill()
		return fmt.Errorf("%s did not end on SIGTERM within %s", r.name, stopTimeout)
	}
}

// freePort returns an address that stays free while a replica restarts.
func freePort() (string, error) {
	ports, err := devstack.FreePorts(1, 0)
	return fmt.Sprint("127.0.0.1:", ports[0]), err
}

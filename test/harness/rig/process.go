package rig

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// Build builds a Go program of the module in dir, or of the current module if dir
// is empty. The flags are for go build.
func Build(ctx context.Context, dir, binary, program string, flags ...string) error {
	args := slices.Concat([]string{"build", "-o", binary}, flags, []string{program})
	cmd := exec.CommandContext(ctx, "go", args...) //nolint:gosec // tests name the program
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building %s: %w\n%s", program, err, out)
	}

	return nil
}

// FreeAddress returns an address whose port the kernel gives to no outgoing
// connection. The port thus stays free while its program starts or restarts.
func FreeAddress() (string, error) {
	ports, err := devstack.FreePorts(1, 0)
	if err != nil {
		return "", fmt.Errorf("choosing an address: %w", err)
	}
	return address(ports[0]), nil
}

// Program describes a client of the stack, such as a replica of the service.
type Program struct {
	Args    []string
	Env     []string  // in addition to this process's environment
	Address string    // at which it serves HTTP
	Log     string    // the file to which its output is appended
	Stdout  io.Writer // nil: the log
}

// Process is a program from one start to its end. It ends with this process at
// the latest. Its methods may be called concurrently.
type Process struct {
	Program

	cmd   *exec.Cmd
	ended chan struct{}
}

// Launch starts the program, and does not wait until it serves requests.
func Launch(program Program) (*Process, error) {
	log, err := os.OpenFile(program.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	fmt.Fprintf(log, "--- started at %s\n", time.Now().UTC().Format(time.RFC3339Nano))

	cmd := exec.CommandContext(context.Background(), program.Args[0], program.Args[1:]...) //nolint:gosec // tests name it
	cmd.Env = append(os.Environ(), program.Env...)
	cmd.Stdout = log
	cmd.Stderr = log
	if program.Stdout != nil {
		cmd.Stdout = program.Stdout
	}
	cmd.SysProcAttr = childAttributes()

	if err := cmd.Start(); err != nil {
		return nil, err
	}

	p := &Process{Program: program, cmd: cmd, ended: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // State has the result
		close(p.ended)
	}()

	return p, nil
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process has ended, and its
// output is written.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// State returns how the process has ended, or nil while it runs.
func (p *Process) State() *os.ProcessState {
	select {
	case <-p.ended:
		return p.cmd.ProcessState
	default:
		return nil
	}
}

// Signal sends a signal, unless the process has ended.
func (p *Process) Signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

// Kill ends the process with SIGKILL, and waits for it.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Stop ends the process with SIGTERM, like an operator, and kills it after the
// timeout. It returns an error unless the process has exited with 0.
func (p *Process) Stop(timeout time.Duration) error {
	p.Signal(syscall.SIGTERM)

	select {
	case <-p.ended:
	case <-time.After(timeout):
		p.Kill()
		return fmt.Errorf("it did not end on SIGTERM within %s, see %s", timeout, p.Log)
	}

	if !p.State().Success() {
		return fmt.Errorf("it ended with %s on SIGTERM, see %s", p.State(), p.Log)
	}
	return nil
}

// Await waits until the process answers a GET of the path with 200. It fails
// when the process ends, or the timeout is over.
func (p *Process) Await(ctx context.Context, path string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for {
		began := time.Now()
		_, err := Get(ctx, p.Address, path)
		if err == nil {
			return nil
		}

		select {
		case <-p.ended:
			return fmt.Errorf("it has ended: %s", p.State())
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w", err)
		case <-time.After(20*time.Millisecond + min(time.Since(began), time.Second)): // the checks must not slow the start
		}
	}
}

// Get returns the answer to a GET of the path, over a new connection. Any status
// but 200 is also an error.
func Get(ctx context.Context, address, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, http.NoBody)
	if err != nil {
		return "", err
	}
	request.Close = true

	response, err := http.DefaultClient.Do(request) //nolint:gosec // loopback
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	var answer strings.Builder
	_, err = io.Copy(&answer, response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.4096s", path, response.Status, &answer)
	}
	return answer.String(), err
}

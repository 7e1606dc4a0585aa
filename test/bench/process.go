package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/devstack"
)

const (
	readyTimeout = 2 * time.Minute // a JVM compiles its contender first
	stopTimeout  = 20 * time.Second
)

// process is a running contender.
type process struct {
	cmd     *exec.Cmd
	address string
	// profiles is the address for CPU profiles. It is empty unless the process
	// is the service and the run writes a profile.
	profiles      string
	log           *os.File
	ended         chan struct{}
	otherReplicas []*process // more replicas
}

// replicas returns this process and its further replicas.
func (p *process) replicas() []*process { return append([]*process{p}, p.otherReplicas...) }

// addresses returns the addresses of all replicas, in the format of package load.
func (p *process) addresses() string {
	list := make([]string, 0, 1+len(p.otherReplicas))
	for _, one := range p.replicas() {
		list = append(list, one.address)
	}
	return strings.Join(list, ",")
}

// serve starts the replicas of a contender, and returns when they are ready.
func (b *bench) serve(ctx context.Context, c *contender) (*process, error) {
	p, err := b.serveOne(ctx, c)
	for n := 1; n < b.Replicas && err == nil; n++ {
		var one *process
		if one, err = b.serveOne(ctx, c); err == nil {
			p.otherReplicas = append(p.otherReplicas, one)
		}
	}

	if err != nil && p != nil {
		p.stop()
	}
	return p, err
}

func (b *bench) serveOne(ctx context.Context, c *contender) (*process, error) {
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	command, err := c.start(address)
	if err != nil {
		return nil, err
	}

	if command.args[0] == b.txsvc {
		if err := b.ensureAPIKey(ctx); err != nil {
			return nil, err
		}
		c.apiKey = b.apiKey
	}

	profiles := ""
	if b.Profile != "" && command.args[0] == b.txsvc {
		if profiles, err = freeAddress(); err != nil {
			return nil, err
		}
		command.env = append(command.env, "PROFILE_LISTEN="+profiles)
	}

	logFile := filepath.Join(cmp.Or(b.logDir, b.dir), c.name+".log")
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) //nolint:gosec // in our own directory
	if err != nil {
		return nil, fmt.Errorf("the log of %s: %w", c.name, err)
	}

	p := &process{
		cmd:      exec.CommandContext(context.WithoutCancel(ctx), command.args[0], command.args[1:]...),
		address:  address,
		profiles: profiles,
		log:      log,
		ended:    make(chan struct{}),
	}
	p.cmd.Env = append(os.Environ(), command.env...)
	p.cmd.Stdout = log
	p.cmd.Stderr = log
	p.cmd.SysProcAttr = endWithParent()

	if err := p.cmd.Start(); err != nil {
		_ = log.Close()
		return nil, fmt.Errorf("starting %s: %w", c.name, err)
	}
	go func() {
		_ = p.cmd.Wait()
		close(p.ended)
	}()

	if err := p.awaitReady(ctx); err != nil {
		p.stop()
		text, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("starting %s: %w\n%s", c.name, err, text[max(0, len(text)-2000):])
	}

	return p, nil
}

// stop sends SIGTERM to each replica in turn, and kills a replica that has not
// exited after stopTimeout.
func (p *process) stop() {
	for _, one := range p.otherReplicas {
		one.stop()
	}
	defer p.log.Close()

	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.ended:
	case <-time.After(stopTimeout):
		_ = p.cmd.Process.Kill()
		<-p.ended
	}
}

func (p *process) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	for {
		began := time.Now()
		err := p.askReady(ctx)
		if err == nil {
			return nil
		}

		select {
		case <-p.ended:
			return fmt.Errorf("it has ended: %s", p.cmd.ProcessState)
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w", err)
		case <-time.After(20*time.Millisecond + time.Since(began)): // the checks must not slow the start
		}
	}
}

func (p *process) askReady(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+"/readyz", http.NoBody)
	if err != nil {
		return err
	}
	request.Close = true

	response, err := http.DefaultClient.Do(request) //nolint:gosec // loopback
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(io.LimitReader(response.Body, 1<<12))
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, text)
	}

	return nil
}

// freeAddress returns a port that the kernel gives to no outgoing connection. Otherwise
// a replica could take the port of another one that is still starting.
func freeAddress() (string, error) {
	ports, err := devstack.FreePorts(1, 0)
	if err != nil {
		return "", fmt.Errorf("choosing an address: %w", err)
	}
	return fmt.Sprintf("127.0.0.1:%d", ports[0]), nil
}

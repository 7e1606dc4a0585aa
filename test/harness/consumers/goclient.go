package consumers

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// GoProgram is the package of the program that StartGo runs.
const GoProgram = "test/harness/consumers/push"

// GoConsumer is a process with a push consumer of rocketmq-client-go.
type GoConsumer struct {
	cmd   *exec.Cmd
	ended chan struct{}
}

// StartGo adds a consumer in Go to a group. binary is the built GoProgram. The
// caller has to kill the consumer.
func (p *Process) StartGo(binary string, g Group) (*GoConsumer, error) {
	cmd := exec.CommandContext(context.Background(), binary, append([]string{g.Name, g.Address}, g.Topics...)...)
	if _, err := cmd.StdinPipe(); err != nil { // the program ends when this pipe closes
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting a consumer of group %s: %w", g.Name, err)
	}

	c := &GoConsumer{cmd: cmd, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)

		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if m, ok := parseMessage(strings.Split(lines.Text(), "\t")); ok {
				p.record(g.Name, m)
			}
		}
		_ = cmd.Wait() // an early end shows as missing messages
	}()

	return c, nil
}

// Pause freezes the consumer, with its positions in memory.
func (c *GoConsumer) Pause() error { return c.cmd.Process.Signal(syscall.SIGSTOP) }

// Resume ends a pause.
func (c *GoConsumer) Resume() error { return c.cmd.Process.Signal(syscall.SIGCONT) }

// Kill ends the process.
func (c *GoConsumer) Kill() {
	_ = c.cmd.Process.Kill() // it may have ended already
	<-c.ended
}

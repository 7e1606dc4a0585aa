// Package consumers runs consumer groups of RocketMQ's Java and Go clients, and
// records the messages that each group gets. Unlike a reader of whole queues, a
// group has an offset, so it can skip messages.
package consumers

import (
	"bufio"
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

//go:embed Groups.java
var source []byte

// Group describes a group of push consumers.
type Group struct {
	Name         string
	Address      string // of a name server, or of a proxy's remoting port
	Topics       []string
	Broadcasting bool
}

// Message is one delivery to a group.
type Message struct {
	Topic string
	Queue string // for example broker-a:3
	ID    string // the TX_ID, or else the message id

	MessageID string
	Origin    string // the property PropOrigin, by which tests tell messages with one TX_ID apart

	At time.Time // when the consumer reported the delivery
}

// PropOrigin is a property that the consumers report.
const PropOrigin = "origin"

// parseMessage takes the fields of a Message but At, in their order.
func parseMessage(fields []string) (m Message, ok bool) {
	if len(fields) != 5 {
		return m, false
	}
	return Message{Topic: fields[0], Queue: fields[1], ID: fields[2], MessageID: fields[3], Origin: fields[4]}, true
}

// Process is a JVM with any number of groups. It is safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	stdin  io.Writer
	stderr bytes.Buffer

	commands sync.Mutex    // one command runs at a time
	done     chan struct{} // gets a value after each command; closed when the JVM has ended

	mu       sync.Mutex
	messages map[string][]Message // by group
	log      *os.File             // has a line for each delivery, to explain repeats
}

// Launch starts a JVM without groups. It writes its files and logs into dir.
func Launch(dir, classpath string) (*Process, error) {
	path := filepath.Join(dir, "Groups.java")
	if err := os.WriteFile(path, source, 0o600); err != nil {
		return nil, err
	}

	log, err := os.Create(filepath.Clean(filepath.Join(dir, "deliveries.log")))
	if err != nil {
		return nil, err
	}

	p := &Process{done: make(chan struct{}, 1), messages: make(map[string][]Message), log: log}
	p.cmd = exec.CommandContext(context.Background(), "java",
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Duser.home="+dir, "-cp", classpath, path)
	p.cmd.Stderr = &p.stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // its many threads would starve the caller's session

	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.stdin, err = p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}

	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting the consumers: %w", err)
	}
	go p.read(stdout)

	return p, nil
}

func (p *Process) read(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		switch fields := strings.Split(lines.Text(), "\t"); {
		case fields[0] == "done":
			p.done <- struct{}{}
		case fields[0] == "message" && len(fields) > 2:
			if m, ok := parseMessage(fields[2:]); ok {
				p.record(fields[1], m)
			}
		}
	}

	_ = p.cmd.Wait() // the next command reports the end
	_ = p.log.Close()
	close(p.done)
}

func (p *Process) record(group string, m Message) {
	p.mu.Lock()
	defer p.mu.Unlock()

	m.At = time.Now()
	p.messages[group] = append(p.messages[group], m)
	_, _ = fmt.Fprintln(p.log, m.At.UTC().Format(time.RFC3339Nano), group, m.Topic, m.Queue, m.ID, m.Origin)
}

// Start adds a consumer in Java to a group. It begins at the group's stored offsets,
// or else at the first message.
func (p *Process) Start(g Group) error {
	model := "CLUSTERING"
	if g.Broadcasting {
		model = "BROADCASTING"
	}

	return p.command("start", g.Name, g.Address, model, strings.Join(g.Topics, ","))
}

// Stop shuts a group down. The group sends its offsets to the brokers first.
func (p *Process) Stop(group string) error { return p.command("stop", group) }

// StopOldest shuts down the group's oldest consumer in Java, as a deployment does.
func (p *Process) StopOldest(group string) error { return p.command("stop-oldest", group) }

func (p *Process) command(words ...string) error {
	p.commands.Lock()
	defer p.commands.Unlock()

	_, _ = fmt.Fprintln(p.stdin, strings.Join(words, " ")) // fails only if the JVM has ended
	if _, ok := <-p.done; !ok {
		return fmt.Errorf("the consumers have ended at %q: %s", words, &p.stderr)
	}

	return nil
}

// Messages returns all deliveries to the group so far, in their order.
func (p *Process) Messages(group string) []Message { return p.MessagesFrom(group, 0) }

// MessagesFrom is Messages without the first n deliveries.
func (p *Process) MessagesFrom(group string, n int) []Message {
	p.mu.Lock()
	defer p.mu.Unlock()

	return slices.Clone(p.messages[group][n:])
}

// Missing returns the ids that the group has not got.
func (p *Process) Missing(group string, ids []string) []string {
	got := make(map[string]bool)
	for _, m := range p.Messages(group) {
		got[m.ID] = true
	}

	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return got[id] })
}

// Kill ends the JVM.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // it may have ended already
	<-p.done
}

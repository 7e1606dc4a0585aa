// Package grpcclient runs RocketMQ's official gRPC client for Java against a
// proxy: consumers, and the transactional producer that txsvc replaces.
package grpcclient

import (
	"bufio"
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
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

//go:embed Clients.java
var source []byte

const version = "5.2.2"

// Message is one delivery to a consumer.
type Message struct {
	Topic     string
	ID        string // the TX_ID, the id of an order of the producer, or else the message id
	MessageID string
	ShardKey  string // the property SHARDING_KEY
}

// Process is a JVM with the clients. One goroutine may give it commands.
type Process struct {
	tb      testing.TB
	stdin   io.Writer
	results chan string // gets the error of each command, or ""; closed when the JVM has ended

	mu       sync.Mutex
	messages []Message
	asked    []string
}

// Launch starts a JVM for the proxy at the address. It ends with the test.
func Launch(tb testing.TB, address string) *Process {
	tb.Helper()
	stacktest.SkipIfShort(tb)

	classpath, err := devstack.Classpath(tb.Context(), "rocketmq-client-java-"+version, func(string) {},
		devstack.Artifact{Group: "org.apache.rocketmq", Name: "rocketmq-client-java", Version: version})
	if err != nil {
		tb.Fatal(err)
	}

	dir := tb.TempDir()
	path := filepath.Join(dir, "Clients.java")
	if err := os.WriteFile(path, source, 0o600); err != nil {
		tb.Fatal(err)
	}

	ctx, kill := context.WithCancel(context.Background())
	tb.Cleanup(kill)

	cmd := exec.CommandContext(ctx, "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
		"-Duser.home="+dir, "-cp", classpath, path, address)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // its many threads would starve the caller's session

	p := &Process{tb: tb, results: make(chan string, 1)}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		tb.Fatal(err)
	}
	p.stdin, err = cmd.StdinPipe()
	if err != nil {
		tb.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}

	var reader sync.WaitGroup
	reader.Go(func() {
		p.read(stdout)
		_ = cmd.Wait() // the next command reports the end
		close(p.results)
	})
	tb.Cleanup(func() {
		kill()
		reader.Wait()
	})

	return p
}

func (p *Process) read(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		fields := strings.Split(lines.Text(), "\t")

		p.mu.Lock()
		switch {
		case fields[0] == "done" && len(fields) > 1:
			p.results <- fields[1]
		case fields[0] == "asked" && len(fields) == 2:
			p.asked = append(p.asked, fields[1])
		case fields[0] == "message" && len(fields) == 5:
			p.messages = append(p.messages, Message{fields[1], fields[2], fields[3], fields[4]})
		}
		p.mu.Unlock()
	}
}

func (p *Process) command(words ...any) {
	p.tb.Helper()

	_, _ = fmt.Fprintln(p.stdin, words...) // fails only if the JVM has ended
	if failure, running := <-p.results; !running || failure != "" {
		p.tb.Fatalf("the gRPC client failed at %v: %s", words, failure)
	}
}

// Consume starts a consumer of the topic.
func (p *Process) Consume(topic string) { p.command("consume", topic) }

// Produce starts the transactional producer of the topic.
func (p *Process) Produce(topic string) { p.command("produce", topic) }

// Order makes the producer send a half message. commits is the outcome of its
// local transaction. Unless ends is true, only a check-back learns that outcome.
func (p *Process) Order(id string, commits, ends bool) { p.command("order", id, commits, ends) }

// Messages returns all deliveries so far.
func (p *Process) Messages() []Message {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.messages)
}

// Asked returns the born host of each message that the producer's checker was asked about.
func (p *Process) Asked() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.asked)
}

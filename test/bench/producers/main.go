// Command producers compares three producers of transactional messages: package
// producer, the TransactionProducer of rocketmq-client-go, and Java's
// TransactionMQProducer. They take turns on one real RocketMQ, each in its own
// process. The local transactions do nothing, so only the messages are
// measured. It runs on Linux only.
//
//	go run ./test/bench/producers
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	topic  = "bench-producers"
	queues = 8
	// concurrency is the number of concurrent transactions.
	concurrency = 32
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "producers:", err)
		os.Exit(1)
	}
}

// options are the flags.
type options struct {
	rounds         int
	duration, warm time.Duration
	warmJava       time.Duration
	send           string
	nameserver     string
}

func run(ctx context.Context) error {
	var o options
	flag.IntVar(&o.rounds, "rounds", 3, "turns of each producer")
	flag.DurationVar(&o.duration, "duration", 5*time.Second, "of one measurement")
	flag.DurationVar(&o.warm, "warm", 10*time.Second, "load before each measurement")
	flag.DurationVar(&o.warmJava, "warm-java", 90*time.Second, "-warm for Java, whose JVM must finish compiling")
	flag.StringVar(&o.send, "send", "", "only send, with this producer in Go: for the processes that the command starts")
	flag.StringVar(&o.nameserver, "nameserver", "", "for -send")
	flag.Parse()

	if o.send != "" {
		return send(ctx, &o)
	}
	return measure(ctx, &o)
}

// contender is a producer with its results.
type contender struct {
	name string
	args []string
	// perSecond has the transactions per second of each turn, and cost the CPU
	// time per transaction.
	perSecond []float64
	cost      []time.Duration
}

func measure(ctx context.Context, o *options) error {
	dir, err := os.MkdirTemp("", "txsvc-producers-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	stack, err := devstack.Start(ctx, devstack.Options{
		Dir:             dir,
		RocketMQVersion: rig.BaselineVersion,
		Progress:        func(step string) { fmt.Fprintln(os.Stderr, step) },
	})
	if err != nil {
		return err
	}
	defer stack.Kill()

	nameserver := stack.Nameservers()[0]
	if err := createTopic(ctx, nameserver); err != nil {
		return err
	}

	own, err := os.Executable()
	if err != nil {
		return err
	}
	inGo := func(name string) *contender {
		return &contender{
			name: name,
			args: []string{
				own, "-send", name, "-nameserver", nameserver,
				"-duration", o.duration.String(), "-warm", o.warm.String(),
			},
		}
	}
	java := &contender{name: "Java's TransactionMQProducer", args: []string{
		"java", "-Xms512m", "-Xmx512m", "-Duser.home=" + dir, "-cp", stack.Classpath(),
		"test/bench/producers/Transactions.java",
		nameserver, topic, fmt.Sprint(concurrency),
		fmt.Sprint(o.warmJava.Milliseconds()), fmt.Sprint(o.duration.Milliseconds()),
	}}
	all := []*contender{inGo(nameOwn), inGo(nameLibrary), java}

	// These turns do not count, because the broker's JVM is still compiling.
	for _, name := range []string{nameLibrary, nameOwn} {
		if err := inGo(name).turn(ctx); err != nil {
			return fmt.Errorf("warming up the broker: %w", err)
		}
	}

	for range o.rounds {
		for _, c := range all {
			if err := c.turn(ctx); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}

	fmt.Printf("| %d transactions at once, median of %d turns | a second | CPU of each |\n|---|---|---|\n",
		concurrency, o.rounds)
	for _, c := range all {
		slices.Sort(c.perSecond)
		slices.Sort(c.cost)
		fmt.Printf("| %s | %.0f | %d µs |\n", c.name, c.perSecond[o.rounds/2], c.cost[o.rounds/2].Microseconds())
	}

	return nil
}

func createTopic(ctx context.Context, nameserver string) error {
	admin, err := remoting.New(remoting.Config{Nameservers: []string{nameserver}, Group: "bench-admin"})
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close(context.WithoutCancel(ctx)) }()

	if err := admin.Start(ctx); err != nil {
		return err
	}
	return admin.Admin().CreateTopic(ctx, topic, queues)
}

// turn runs the producer's process, whose last line has the number of
// transactions, their time and the CPU time, both in nanoseconds.
func (c *contender) turn(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, c.args[0], c.args[1:]...) //nolint:gosec // this program builds the arguments itself
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}

	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	var count, took, cpu int64
	if _, err := fmt.Sscan(lines[len(lines)-1], &count, &took, &cpu); err != nil || count == 0 {
		return fmt.Errorf("got %q: %w", lines[len(lines)-1], err)
	}

	c.perSecond = append(c.perSecond, float64(count)/time.Duration(took).Seconds())
	c.cost = append(c.cost, time.Duration(cpu/count))
	fmt.Fprintf(os.Stderr, "%s: %d transactions, %d µs of CPU each\n", c.name, count, cpu/count/1000)
	return nil
}

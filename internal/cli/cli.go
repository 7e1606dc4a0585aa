// Package cli has the commands of the program: it reads flags and environment,
// prints results, and handles signals. Only the module's root package imports
// it.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Main runs the command that the process's arguments name, and exits. If err is
// not nil, Main only reports it.
func Main(code server.Code, err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ballast := configureGC()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once

	if err == nil {
		err = run(ctx, code, os.Args[1:], os.Stdout, os.Stderr)
	}
	stop()
	runtime.KeepAlive(ballast)

	if err != nil {
		fmt.Fprintln(os.Stderr, "txsvc:", printableLines(withoutPasswords(err.Error(), os.Args[1:])))
		os.Exit(exitCode(err))
	}
}

// exitCode returns 1, unless the error has its own code, as errors of txsvc
// verify and txsvc doctor do.
func exitCode(err error) int {
	if v, ok := errors.AsType[exitError](err); ok {
		return v.code
	}
	return 1
}

// ballastSize is the size of a ballast, which applies unless GOGC is set. The
// live heap has only a few megabytes, so by default Go would collect many times
// a second. The ballast delays each collection, and takes no physical memory
// because it is never written. A larger GOGC would have the same effect on a
// small heap, but would also multiply a large one.
const ballastSize = 32 << 20 // bytes

// configureGC configures the garbage collector. The caller has to keep the
// returned ballast alive.
func configureGC() (ballast []byte) {
	if os.Getenv("GOGC") == "" {
		ballast = make([]byte, ballastSize)
	}

	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(quota.Heap)
	}

	return ballast
}

// commands is the command line. Flags override the environment.
type commands struct {
	JSON bool `name:"json" help:"Print JSON. Commands that stream results print one value per line."`

	Serve       serveCommand       `cmd:"" help:"Serve the HTTP API."`
	Dev         devCommand         `cmd:"" help:"Run PostgreSQL, RocketMQ and the service with example kinds on this machine."`
	Migrate     migrateCommand     `cmd:"" help:"Create or upgrade the service's tables."`
	CheckConfig checkConfigCommand `cmd:"" help:"Check a kinds file, and optionally its SQL and topics."`
	Doctor      doctorCommand      `cmd:"" help:"Check the settings, the database and RocketMQ, and explain how to fix each problem."`
	Keys        keysCommand        `cmd:"" help:"Create, list and revoke API keys."`
	Verify      verifyCommand      `cmd:"" help:"Post test transactions, and check that no message is lost, duplicated or misrouted, and that every answer was true."`
	Topics      topicsCommand      `cmd:"" help:"Create topics."`
	Route       routeCommand       `cmd:"" help:"Show the queues of shard keys, accept changed queues, or retire a broker."`
	Tx          txCommand          `cmd:"" help:"Show, list and decide transactions, and redeliver their messages."`
	DeadLetters deadLettersCommand `cmd:"" help:"List the messages that consumer groups have given up, and replay them."`
	Reconcile   reconcileCommand   `cmd:"" help:"Compare delivered messages with the brokers' queues, and optionally resend missing messages."`
	Tail        tailCommand        `cmd:"" help:"Print the messages of a topic as they arrive."`
	SQL         sqlCommand         `cmd:"" name:"sql" help:"Run SQL statements in the database of TXSVC_DATABASE_URL, or of a running txsvc dev."`
	Completion  completionCommand  `cmd:"" help:"Print a shell completion script."`
	Version     versionCommand     `cmd:"" help:"Print the version, as --version does."`
}

// output is where commands print.
type output struct {
	stdout, stderr io.Writer
	json           bool // print JSON instead of text
	hasLogFormat   bool // the user has chosen a format for the log
}

// notify prints a remark to standard error.
func (o output) notify(text string) { fmt.Fprintln(o.stderr, "txsvc:", text) }

// exitPanic is the value of the panic that ends kong's parsing early, for example
// after --help.
type exitPanic int

func run(ctx context.Context, code server.Code, args []string, stdout, stderr io.Writer) (err error) {
	defer func() {
		switch recovered := recover().(type) {
		case nil:
		case exitPanic:
			if recovered != 0 {
				err = errors.New("see --help")
			}
		default:
			panic(recovered)
		}
	}()

	var c commands
	parser, err := kong.New(&c,
		kong.Name("txsvc"),
		kong.Description("Commit a PostgreSQL change and a RocketMQ message together. "+
			"The shard key chooses the message's queue."),
		kong.UsageOnError(),
		listMapper,
		kong.Writers(stdout, stderr),
		kong.Exit(func(code int) { panic(exitPanic(code)) }),
		kong.BindTo(ctx, (*context.Context)(nil)),
		kong.Bind(code),
	)
	if err != nil {
		return err
	}

	if asked, err := completeLine(parser); asked || err != nil {
		return err
	}

	command, err := parser.Parse(expandShortcuts(args))
	if err != nil {
		return err
	}

	out := output{stdout: stdout, stderr: stderr, json: c.JSON, hasLogFormat: hasLogFormat(command)}
	for _, warning := range unknownVariableWarnings(parser.Model, os.Environ()) {
		if command.Command() == "serve" {
			c.Serve.Logger(stderr).WarnContext(ctx, "unknown environment variable", "variable", warning)
		} else {
			out.notify("warning: " + warning)
		}
	}

	return command.Run(out)
}

// expandShortcuts translates the usual ways to ask a program about itself: no
// command, "help" before a command, and --version.
func expandShortcuts(args []string) []string {
	first := slices.IndexFunc(args, func(arg string) bool { return arg != "--json" })
	switch {
	case first < 0:
		return []string{"--help"}
	case args[first] == "help":
		return slices.Concat(args[first+1:], []string{"--help"})
	case args[first] == "--version":
		return slices.Concat(args[:first], []string{"version"}, args[first+1:])
	default:
		return args
	}
}

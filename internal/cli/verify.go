package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

type verifyCommand struct {
	URL         []string      `name:"url" env:"TXSVC_VERIFY_URL,TXSVC_URL" placeholder:"URL" help:"Base URLs of the replicas, comma-separated; default: TXSVC_LISTEN, a running txsvc dev, or http://127.0.0.1:8080."`
	Listen      string        `hidden:"" env:"TXSVC_LISTEN" help:"Where the service listens, in place of --url."`
	Header      []string      `env:"TXSVC_VERIFY_HEADER" placeholder:"NAME:VALUE" help:"Header to add to each request, such as a proxy's credentials."`
	APIKey      server.Secret `name:"api-key" env:"TXSVC_API_KEY" placeholder:"KEY" help:"API key of each request: it needs the scopes submit and read, and read:payload if a kind publishes its result."`
	DatabaseURL string        `env:"TXSVC_DATABASE_URL" placeholder:"URL" help:"PostgreSQL URL. Without it, transactions are read through the API."`
	server.Cluster
	Dir string `default:".txsvc" help:"Directory of a running txsvc dev, used if no name servers are set."`

	Kind            map[string]int    `mapsep:"," placeholder:"NAME=WEIGHT" help:"Kinds to post, with weights; default: all kinds for which a payload can be generated."`
	Payload         map[string]string `mapsep:"," placeholder:"KIND=FILE" help:"Template of a kind's payload; see docs/faults.md#verify-your-own-stack."`
	RejectedPayload map[string]string `mapsep:"," placeholder:"KIND=FILE" help:"Template of a payload that the kind's local transaction refuses."`
	SelectorArg     map[string]string `mapsep:";" placeholder:"KIND=JSON" help:"Template of a kind's selector_arg."`
	Table           map[string]string `mapsep:"," placeholder:"KIND=TABLE" help:"Table that a kind writes to. Its column id must hold exactly the ids of the committed transactions."`
	Ordered         []string          `placeholder:"KIND" help:"Kinds to check for order, if GET /v1/kinds does not report them as ordered."`

	Count          int           `short:"n" help:"Number of transactions; 0: as many as --duration allows. Default: 10000 when neither is given."`
	Duration       time.Duration `short:"d" help:"How long to post."`
	Rate           float64       `help:"Transactions per second; 0: as fast as --concurrency allows."`
	Concurrency    int           `short:"c" default:"32" help:"Number of concurrent transactions."`
	Keys           int           `default:"1000" help:"Number of shard keys."`
	Distribution   string        `default:"uniform" enum:"uniform,zipf,hot" help:"Distribution of the shard keys: uniform, zipf or hot."`
	Seed           uint64        `help:"Seed for all random choices; 0: a random seed."`
	RunName        string        `name:"run" help:"Name of the run, part of every id; default: derived from the current time."`
	RequestTimeout time.Duration `default:"15s" help:"Timeout of each request."`
	RetryFor       time.Duration `default:"2m" help:"How long to retry a transaction before leaving it undecided."`
	Plain          bool          `help:"Send only ordinary requests: no duplicates, disconnects or requests that must be rejected."`

	Settle    time.Duration `default:"2m" help:"How long to wait for unresponsive servers and pending messages."`
	Linger    time.Duration `default:"40s" help:"How long to keep reading the topics after the last answer, to catch late duplicates."`
	Journal   string        `placeholder:"FILE" help:"Keep the journal of all answers in this file."`
	Publish   bool          `help:"Publish from SQL to all topics that the database knows, instead of posting transactions."`
	CheckOnly bool          `help:"Post nothing: check the run of --journal again."`
	server.Logging
}

// exitError is an error with an exit code.
type exitError struct {
	error
	code int
}

const (
	exitUnproved     = 2
	defaultCount     = 10_000
	progressInterval = 5 * time.Second
)

// Run posts test transactions, checks them, and prints the report. The first
// signal only stops the posting; the transactions posted so far are still
// checked.
func (c *verifyCommand) Run(ctx context.Context, out output) error {
	if c.Publish {
		report, err := c.publish(ctx, out)
		return c.report(out, report, err, func() string { return report.Verdict })
	}

	report, err := c.run(ctx, out)
	return c.report(out, report, err, func() string { return report.Verdict })
}

// verifyReport is the report of either sort of run.
type verifyReport interface {
	WriteText(w io.Writer) error
	WriteJSON(w io.Writer) error
	ExitCode() int
}

// report prints the report, unless err is set. Its error carries the exit code.
// verdictOf returns the report's verdict.
func (c *verifyCommand) report(out output, report verifyReport, err error, verdictOf func() string) error {
	if err != nil {
		return exitError{fmt.Errorf("verify: %w", err), exitUnproved}
	}

	write := report.WriteText
	if out.json {
		write = report.WriteJSON
	}
	if err := write(out.stdout); err != nil {
		return exitError{err, exitUnproved}
	}

	if code := report.ExitCode(); code != 0 {
		return exitError{fmt.Errorf("verify: %s", verdictOf()), code}
	}
	return nil
}

// publish publishes messages in SQL, and checks them.
func (c *verifyCommand) publish(ctx context.Context, out output) (*verify.PublishReport, error) {
	if err := c.fillFromDev(ctx, out); err != nil {
		return nil, err
	}
	if c.DatabaseURL == "" {
		return nil, errors.New("--publish needs TXSVC_DATABASE_URL")
	}

	stack, err := c.stack()
	if err != nil {
		return nil, err
	}

	load, err := c.load() // --publish shares flags and defaults with the HTTP load
	if err != nil {
		return nil, err
	}
	if load.Run == "" {
		load.Run = time.Now().UTC().Format("p20060102-150405")
	}

	return verify.Publish(ctx, stack, verify.PublishLoad{
		Run:      load.Run,
		Seed:     load.Seed,
		Sessions: load.Concurrency,
		Count:    load.Count,
		Duration: load.Duration,
		Keys:     load.Keys,
	}, verify.Options{Settle: c.Settle, Linger: c.Linger, Logger: out.logger(c.Logging, out.stderr)})
}

func (c *verifyCommand) run(ctx context.Context, out output) (*verify.Report, error) {
	if err := c.fillFromDev(ctx, out); err != nil {
		return nil, err
	}
	stack, err := c.stack()
	if err != nil {
		return nil, err
	}

	status := out.progress()
	defer status.done()
	log := out.logger(c.Logging, status)
	options := verify.Options{Journal: c.Journal, Settle: c.Settle, Linger: c.Linger, Logger: log}
	run, loadErr, err := c.postLoad(ctx, stack, options, status)
	if err != nil {
		return nil, err
	}
	defer func() { _ = run.Close() }()

	status.show("reading rows and topics; copies of messages may come for %s", c.Linger)
	report, err := run.Check(context.WithoutCancel(ctx)) // a second signal ends the process
	if err != nil {
		return nil, err
	}

	if loadErr != nil {
		report.Stopped(loadErr)
	}
	if c.Journal != "" || report.Verdict != verify.Proved {
		run.KeepJournal()
		report.Journal = run.Journal()
	}

	return report, nil
}

// postLoad posts the test transactions, or with --check-only opens the journal
// file of an earlier run. loadErr means that posting ended early, and the run
// can still be checked. err means that there is no run.
func (c *verifyCommand) postLoad(
	ctx context.Context, stack verify.Stack, options verify.Options, status *progress,
) (run *verify.Run, loadErr, err error) {
	if c.CheckOnly {
		if c.Journal == "" {
			return nil, nil, errors.New("--check-only needs --journal")
		}
		run, err := verify.Open(ctx, stack, c.Journal, options)
		return run, nil, err
	}

	load, err := c.load()
	if err != nil {
		return nil, nil, err
	}

	run, err = verify.Start(ctx, stack, load, options)
	if err != nil {
		return nil, nil, err
	}

	options.Logger.InfoContext(ctx, "posting", "run", run.ID(), "ids", run.Prefix()+"…", "seed", load.Seed)
	loadCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	go showProgress(loadCtx, run, load.Count, status, options.Logger)
	err = run.Load(ctx)
	stop()

	if err != nil {
		options.Logger.ErrorContext(ctx, "the load ended early",
			"transactions", run.Progress().Done, "of", load.Count, "error", err)
	}

	return run, err, nil
}

// showProgress shows the progress until ctx ends: every second on a terminal's
// progress line, and otherwise in the log.
func showProgress(ctx context.Context, run *verify.Run, count int, status *progress, log *slog.Logger) {
	interval := progressInterval
	if status.terminal {
		interval = time.Second
	}

	of := ""
	if count > 0 {
		of = fmt.Sprintf(" of %d", count)
	}

	before := uint32(0)
	pause.Later(ctx, interval, func(ctx context.Context) {
		p := run.Progress()
		rate := int(float64(p.Done-before) / interval.Seconds())
		before = p.Done

		if status.terminal {
			status.show("posted %d%s, %d a second, %d requests without a result", p.Done, of, rate, p.Failed)
		} else {
			log.InfoContext(ctx, "posting",
				"done", p.Done, "per_second", rate, "requests", p.Requests, "without_result", p.Failed)
		}
	})
}

// fillFromDev fills in the missing settings from a txsvc dev on this machine.
func (c *verifyCommand) fillFromDev(ctx context.Context, out output) error {
	if url := baseURL(c.Listen); url != "" && len(c.URL) == 0 {
		c.URL = []string{url}
	}

	dev := devSettings{cluster: &c.Cluster, databaseURL: &c.DatabaseURL, urls: &c.URL, apiKey: &c.APIKey}
	return dev.fill(ctx, out, c.Dir)
}

// stack returns the addresses of the installation to check.
func (c *verifyCommand) stack() (verify.Stack, error) {
	if err := c.Cluster.Check(); err != nil {
		return verify.Stack{}, fmt.Errorf("%w; no txsvc dev runs in %s", err, c.Dir)
	}
	if c.Proxy != "" {
		return verify.Stack{}, errNeedsNameservers
	}

	if len(c.URL) == 0 && !c.CheckOnly {
		c.URL = []string{"http://127.0.0.1:8080"}
	}

	header := make(http.Header)
	if c.APIKey != "" {
		header.Set("Authorization", "Bearer "+string(c.APIKey))
	}
	for _, line := range c.Header {
		name, value, ok := strings.Cut(line, ":")
		if !ok {
			return verify.Stack{}, errors.New("--header: NAME:VALUE is needed")
		}
		header.Add(name, strings.TrimSpace(value))
	}

	return verify.Stack{
		URLs:        c.URL,
		Header:      header,
		DatabaseURL: c.DatabaseURL,
		Broker: verify.Broker{
			Nameservers: c.Nameservers,
			AccessKey:   c.AccessKey,
			SecretKey:   string(c.SecretKey),
			TLS:         c.TLS(),
		},
	}, nil
}

func (c *verifyCommand) load() (verify.Load, error) {
	load := verify.Load{
		Run:            c.RunName,
		Seed:           c.Seed,
		Keys:           c.Keys,
		Distribution:   c.Distribution,
		Count:          c.Count,
		Duration:       c.Duration,
		Rate:           c.Rate,
		Concurrency:    c.Concurrency,
		RequestTimeout: c.RequestTimeout,
		RetryFor:       c.RetryFor,
		Shares:         verify.DefaultShares(),
	}

	if load.Count == 0 && load.Duration == 0 {
		load.Count = defaultCount
	}
	if load.Seed == 0 {
		load.Seed = uint64(time.Now().UnixNano())
	}
	if c.Plain {
		load.Shares = verify.Shares{}
	}

	kinds, err := c.kinds()
	load.Kinds = kinds
	load.AllKinds = len(c.Kind) == 0
	return load, err
}

// kinds returns the kinds that the flags name.
func (c *verifyCommand) kinds() ([]verify.KindLoad, error) {
	byName := make(map[string]*verify.KindLoad)
	of := func(name string) *verify.KindLoad {
		if byName[name] == nil {
			byName[name] = &verify.KindLoad{Name: name, Weight: 1}
		}
		return byName[name]
	}

	for name, weight := range c.Kind {
		of(name).Weight = weight
	}
	for name, arg := range c.SelectorArg {
		of(name).SelectorArg = arg
	}
	for name, table := range c.Table {
		of(name).Table = table
	}
	for _, name := range c.Ordered {
		of(name).Ordered = true
	}

	for name, file := range c.Payload {
		text, err := plaintext.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("--payload: %w", err)
		}
		of(name).Payload = string(text)
	}
	for name, file := range c.RejectedPayload {
		text, err := plaintext.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("--rejected-payload: %w", err)
		}
		of(name).Rejected = string(text)
	}

	list := make([]verify.KindLoad, 0, len(byName))
	for _, k := range byName {
		list = append(list, *k)
	}
	return list, nil
}

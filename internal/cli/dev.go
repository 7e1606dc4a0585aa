package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
)

type devCommand struct {
	Dir           string   `default:".txsvc" help:"Where PostgreSQL and RocketMQ keep their data."`
	PostgresPort  int      `help:"Port of PostgreSQL. 0 picks a free port and keeps it between runs."`
	NamesrvPort   int      `help:"Port of the name server. 0 picks a free port and keeps it between runs."`
	BrokerPort    int      `help:"Port of the broker. 0 picks a free port and keeps it between runs."`
	ProxyPort     int      `help:"Port of the gRPC proxy. 0 picks a free port and keeps it between runs."`
	OrderedGroups []string `default:"ordered" placeholder:"GROUP" help:"Consumer groups that get each queue's messages in order through the proxy, comma-separated."`
	Queues        int      `default:"8" help:"Number of queues for new topics."`
	NoExamples    bool     `help:"Do not create the example's tables orders, order_items and payments. Needs --config."`
	server.Options
	server.Producer
}

const (
	devStartTimeout = 10 * time.Minute // the first start fetches about 170 MB
	devStopTimeout  = time.Minute      // a broker on a busy machine takes long to write its files
)

// Run starts PostgreSQL and RocketMQ, creates tables and topics, and serves
// until a signal comes.
func (c *devCommand) Run(ctx context.Context, code server.Code, out output) (err error) {
	c.DrainDelay = 0 // there is no load balancer to wait for
	if err := c.Options.Check(true); err != nil {
		return err
	}
	if c.TLSCert != "" {
		return errors.New("txsvc dev serves without TLS: unset TXSVC_TLS_CERT")
	}

	file, err := c.file(code)
	if err != nil {
		return err
	}
	plan, err := code.Plan(file, c.Participants, txn.DefaultTiming())
	if err != nil {
		return err
	}

	listener, err := c.Listener(ctx)
	if err != nil {
		return err
	}
	defer listener.Close()

	key, keyring, err := c.key()
	if err != nil {
		return err
	}

	log := out.logger(c.Logging, out.stderr)
	progress := func(step string) {
		if out.json {
			_ = writeJSON(out.stdout, map[string]string{"step": step})
			return
		}
		fmt.Fprintln(out.stdout, "txsvc dev:", step)
	}

	startCtx, cancel := context.WithTimeout(ctx, devStartTimeout)
	defer cancel()
	stack, err := devstack.Start(startCtx, devstack.Options{
		Dir:          c.Dir,
		PostgresPort: c.PostgresPort,
		NamesrvPort:  c.NamesrvPort,
		BrokerPort:   c.BrokerPort,
		Progress:     progress,
		Logger:       log,
		Proxy:        true,
		ProxyPort:    c.ProxyPort,
	})
	if err != nil {
		return err
	}

	if err := c.removeEnvFile(); err != nil { // a killed run may have left its file of settings
		return errors.Join(err, stack.Stop(startCtx))
	}

	defer func() {
		progress("stopping PostgreSQL and RocketMQ; the broker takes about ten seconds")

		stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), devStopTimeout)
		defer cancel()
		err = errors.Join(err, c.removeEnvFile(), stack.Stop(stopCtx))
	}()

	s := server.Settings{
		Code:      code,
		Database:  server.Database{DatabaseURL: stack.DatabaseURL()},
		Broker:    server.Broker{Cluster: server.Cluster{Nameservers: stack.Nameservers()}, Producer: c.Producer},
		Options:   c.Options,
		File:      file,
		ExtraKeys: keyring,
		Anonymous: c.IsLoopback() || c.Insecure,
	}
	proxy := stack.ProxyAddress()

	progress("creating tables and topics")
	if err := c.prepare(startCtx, s, progress); err != nil {
		return err
	}
	for _, group := range c.OrderedGroups {
		if err := stack.OrderGroup(startCtx, group); err != nil {
			return err
		}
	}

	mistakes, err := findSQLMistakes(startCtx, s.DatabaseURL, plan)
	if err != nil {
		return err
	}
	for _, m := range mistakes { // only warnings, because the user may create the tables later
		progress("warning: " + file.Name + ":" + m.String())
	}

	announce := func() {
		if err := c.writeEnvFile(s, listener.Addr(), key, proxy); err != nil {
			log.ErrorContext(ctx, "failed to write the env file; other commands cannot find txsvc dev", "error", err)
		}
	}

	if c.Config != "" {
		s.ReloadSignals = c.watch(ctx)
		s.ReadConfig = func(ctx context.Context) (*config.File, error) { return c.reloadConfig(ctx, code, s.Cluster) }
		s.OnReload = func(file *config.File) {
			s.File = file
			progress("serving the changed kinds of " + file.Name)
			announce()
		}
	}

	return server.Serve(ctx, listener, s, log, func() {
		announce()

		if out.json {
			_ = writeJSON(out.stdout, map[string]string{
				"url":      baseURL(listener.Addr().String()),
				"proxy":    proxy,
				"settings": filepath.Join(c.Dir, devEnvFile),
			})
			return
		}
		c.printWelcome(out.stdout, listener.Addr().String(), s, key, proxy)
	})
}

// makeIgnoredDir creates a missing directory, and makes Git ignore the secrets in
// it. An existing directory may have the user's own files, so it stays as it is.
func makeIgnoredDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	return os.WriteFile(filepath.Join(dir, ".gitignore"), []byte("*\n"), 0o600)
}

// devKeyFile is the name of the file in --dir that holds the API key of txsvc dev.
const devKeyFile = "key"

// key returns the API key in the file devKeyFile, and a keyring that gives it all
// scopes. It creates the file if there is none.
func (c *devCommand) key() (string, *access.Keyring, error) {
	path := filepath.Join(c.Dir, devKeyFile)
	text, err := os.ReadFile(path) //nolint:gosec // the directory is the user's own choice
	if errors.Is(err, fs.ErrNotExist) {
		if err := makeIgnoredDir(c.Dir); err != nil {
			return "", nil, err
		}
		text = []byte(access.NewKey() + "\n")
		err = os.WriteFile(path, text, 0o600) //nolint:gosec // the user has chosen the directory
	}
	if err != nil {
		return "", nil, err
	}

	key := strings.TrimSpace(string(text))
	keyring := new(access.Keyring)

	principal := access.Principal{Name: "dev", Scopes: access.Scopes()}
	keyring.Set([]access.Key{{Principal: principal, Hash: access.HashOf(key)}})

	return key, keyring, nil
}

func (c *devCommand) file(code server.Code) (*config.File, error) {
	if c.Config != "" {
		return config.Load(c.Config, code.Selectors)
	}
	if c.NoExamples {
		return nil, errors.New("--no-examples needs your own kinds or topics: " +
			"name their file with --config or TXSVC_CONFIG")
	}

	return config.Dev()
}

// prepare creates the tables and topics of the kinds.
func (c *devCommand) prepare(ctx context.Context, s server.Settings, progress func(string)) error {
	moves, err := migrations.MoveStrays(ctx, s.DatabaseURL)
	for _, move := range moves {
		progress(move + " (kinds cannot see tables in the schema txsvc)")
	}
	if err != nil {
		return err
	}

	if err := migrations.Up(ctx, s.DatabaseURL, migrations.Core); err != nil {
		return err
	}
	if err := c.prepareExample(ctx, s.DatabaseURL, progress); err != nil {
		return err
	}

	return c.createTopics(ctx, s.Cluster, s.File)
}

// prepareExample creates the example's tables. With --no-examples, it only
// warns about those of an earlier start, which may hold the user's data.
func (c *devCommand) prepareExample(ctx context.Context, databaseURL string, progress func(string)) error {
	if !c.NoExamples {
		if err := migrations.Up(ctx, databaseURL, migrations.Example); err != nil {
			return fmt.Errorf("creating the example's tables, which --no-examples leaves out: %w", err)
		}
		return nil
	}

	list, err := migrations.List(ctx, databaseURL, migrations.Example)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(list, func(m migrations.Status) bool { return m.Applied }) {
		progress("warning: the database still has the example's tables from an earlier start; " +
			"for an empty database, remove " + c.Dir + " or choose another --dir")
	}

	return nil
}

// createTopics creates the configured topics that do not exist yet.
func (c *devCommand) createTopics(ctx context.Context, cluster server.Cluster, file *config.File) error {
	spec := rocketmq.TopicSpec{Queues: c.Queues}
	return createTopics(ctx, cluster, c.Dir, server.TopicNames(file), spec, func(topicState) error { return nil })
}

// printWelcome prints commands to try. They use the shipped kind order.create if it
// is configured, and otherwise the first topic by name.
func (c *devCommand) printWelcome(w io.Writer, addr string, s server.Settings, key, proxy string) {
	topic := server.TopicNames(s.File)[0]
	order, exists := s.File.Kinds["order.create"]
	shipped := exists && order.Path == "/v1/orders" && order.Local.Handler == "orders"
	if shipped {
		topic = order.Topic
	}

	dir := ""
	if c.Dir != ".txsvc" {
		dir = " --dir " + c.Dir
	}

	fmt.Fprintf(w, `txsvc dev: ready on http://%s

  console      %s/console
  proxy        %s (for consumers that speak gRPC: Python, Node.js, C#, Rust)
  name server  %s (for consumers in Java and Go)
`, addr, baseURL(addr), proxy, s.Nameservers[0])

	fmt.Fprintf(w, `
The API key is stored in %s:

  export TXSVC_API_KEY=%s

In another terminal, watch the topic:

  %s tail %s%s
`, filepath.Join(c.Dir, devKeyFile), key, os.Args[0], topic, dir)

	if shipped {
		fmt.Fprintf(w, `
and post an order:

  curl -s http://%s/v1/orders -H "Authorization: Bearer %s" -H 'Content-Type: application/json' -d '{
    "shard_key": "customer-7",
    "payload": {"customer": "customer-7", "currency": "EUR",
                "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}'
`, addr, key)
	}

	env := filepath.Join(c.Dir, devEnvFile)
	fmt.Fprintf(w, "\nTo open the database: . %s; psql \"$TXSVC_DATABASE_URL\". Ctrl-C stops everything; "+
		"the data is kept.\n", env)
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kong"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type checkConfigCommand struct {
	Config     string       `env:"TXSVC_CONFIG" placeholder:"FILE" help:"YAML file of kinds and topics."`
	File       string       `arg:"" optional:"" help:"The file to check, instead of --config."`
	OnDatabase databaseFlag `name:"database" help:"Have PostgreSQL check each SQL statement and the role's rights, without running it. Uses TXSVC_DATABASE_URL, or --database=URL."`
	Topics     bool         `help:"Check that the topics exist and can be used. Uses TXSVC_NAMESERVERS."`
	server.Database
	server.Cluster
	server.Participants
	Dir string `default:".txsvc" help:"Directory of a running txsvc dev, used if --database or --topics has no address."`
}

// databaseFlag is the flag --database, which stands alone or has a URL as its value.
type databaseFlag struct {
	given bool
	url   string
}

// IsBool lets the flag stand alone.
func (databaseFlag) IsBool() bool { return true }

// Decode reads the flag.
func (d *databaseFlag) Decode(ctx *kong.DecodeContext) error {
	d.given = true

	if ctx.Scan.Peek().Type != kong.FlagValueToken {
		return nil
	}
	return ctx.Scan.PopValueInto("URL", &d.url)
}

// Run reads the file as serve does, lists its kinds, and names the parts that
// it did not check.
func (c *checkConfigCommand) Run(ctx context.Context, code server.Code, out output) error {
	if c.File != "" {
		c.Config = c.File
	}
	if c.Config == "" {
		return errors.New("no file given: name it, or set TXSVC_CONFIG")
	}

	file, err := config.Load(c.Config, code.Selectors)
	if err != nil {
		return err
	}
	plan, err := code.PlanWithoutParticipants(file, txn.DefaultTiming())
	if err != nil {
		return err
	}
	kinds := plan.Kinds

	_, missing, err := c.Endpoints(file)
	if err != nil {
		return err
	}
	for _, warning := range append(file.Warnings, missing...) {
		fmt.Fprintf(out.stderr, "warning: %s:%s\n", file.Name, warning)
	}

	if c.OnDatabase.given {
		if err := c.checkSQL(ctx, out, plan); err != nil {
			return err
		}
	}
	if c.Topics {
		if err := c.checkTopics(ctx, out, plan); err != nil {
			return err
		}
	}

	unchecked := c.unchecked(kinds)
	if len(missing) > 0 {
		unchecked = append(unchecked, "the secrets that are missing here (txsvc serve needs them to start)")
	}

	if out.json {
		return c.printJSON(out.stdout, kinds, append(file.Warnings, missing...), unchecked)
	}

	if len(kinds) == 0 {
		err = printTopics(out.stdout, file)
	} else {
		err = printKinds(out.stdout, kinds)
	}
	if err != nil {
		return err
	}

	_, err = fmt.Fprintln(out.stdout, "not checked: "+strings.Join(unchecked, ", "))
	return err
}

func printTopics(w io.Writer, file *config.File) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "TOPIC\tSELECTOR\tORDERED")
	for _, name := range server.TopicNames(file) {
		t := file.Topics[name]
		fmt.Fprintf(table, "%s\t%s\t%t\n", name, t.Selector.Type, t.Ordered)
	}

	return table.Flush()
}

func printKinds(w io.Writer, kinds []*txn.Kind) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "KIND\tTOPIC\tLOCAL\tSELECTOR\tTIMEOUT\tPATH")
	for _, k := range kinds {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n",
			k.Name, k.Topic, k.Local, k.Selector.Name(), k.Timeout, orDash(k.Path))
	}

	return table.Flush()
}

func (c *checkConfigCommand) printJSON(
	w io.Writer, kinds []*txn.Kind, problems []config.Problem, unchecked []string,
) error {
	list := make([]map[string]string, len(kinds))
	for i, k := range kinds {
		list[i] = map[string]string{
			"name":     k.Name,
			"topic":    k.Topic,
			"local":    string(k.Local),
			"selector": k.Selector.Name(),
			"timeout":  k.Timeout.String(),
			"path":     k.Path,
		}
	}

	warnings := make([]string, len(problems))
	for i, problem := range problems {
		warnings[i] = problem.String()
	}

	return writeJSON(w, map[string]any{"kinds": list, "warnings": warnings, "not_checked": unchecked})
}

// checkSQL lets the database check the statements of all kinds, and returns all
// its errors.
func (c *checkConfigCommand) checkSQL(ctx context.Context, out output, plan *server.Plan) error {
	if c.OnDatabase.url != "" {
		c.DatabaseURL = c.OnDatabase.url
	}
	if err := (devSettings{databaseURL: &c.DatabaseURL}).fill(ctx, out, c.Dir); err != nil {
		return err
	}
	if err := c.Database.Check(); err != nil {
		return err
	}

	problems, err := findSQLMistakes(ctx, c.DatabaseURL, plan)
	if err != nil {
		return err
	}
	return plan.File.Errors(problems)
}

// checkTopics returns an error that names each topic to which no message can
// be sent, and why.
func (c *checkConfigCommand) checkTopics(ctx context.Context, out output, plan *server.Plan) error {
	if err := (devSettings{cluster: &c.Cluster}).fill(ctx, out, c.Dir); err != nil {
		return err
	}

	return withTopics(ctx, c.Cluster, c.Dir, "txsvc-check", slog.New(slog.DiscardHandler), func(mq topicReader) error {
		var errs []error
		for _, topic := range server.TopicNames(plan.File) {
			if _, err := mq.Queues(ctx, topic); err != nil {
				errs = append(errs, withoutCode(err))
			}
		}

		if c.Proxy != "" {
			errs = append(errs, plan.Routes(txn.DefaultTiming()).CheckTypes(ctx, mq))
		}

		return errors.Join(errs...)
	})
}

// findSQLMistakes lets the database check the statements of all kinds, without
// running them.
func findSQLMistakes(ctx context.Context, databaseURL string, plan *server.Plan) ([]config.Problem, error) {
	db, err := server.OpenDatabase(ctx, databaseURL, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	defer db.Close()

	var problems []config.Problem
	for _, kind := range plan.Kinds {
		mistakes, err := plan.SQLMistakes(ctx, db, kind.Name)
		if err != nil {
			return nil, err
		}
		problems = append(problems, mistakes...)
	}

	return problems, nil
}

// unchecked describes the checks that this run has left out, for the user.
func (c *checkConfigCommand) unchecked(kinds []*txn.Kind) []string {
	var skipped []string
	if !c.Topics {
		skipped = append(skipped, "whether the topics exist and can be used (add --topics)")
	}

	sql := 0
	handlers := 0
	for _, k := range kinds {
		switch k.Local {
		case txn.LocalSQL:
			sql++
		case txn.LocalHandler:
			handlers++
		}
	}

	if handlers > 0 {
		skipped = append(skipped, "handlers in Go")
	}
	if sql > 0 && !c.OnDatabase.given {
		skipped = append(skipped, "whether PostgreSQL accepts the SQL (add --database)")
	}
	if sql > 0 && c.OnDatabase.given {
		skipped = append(skipped, "the bodies of functions and triggers",
			"names and rights in statements that neither query nor change rows")
	}

	return skipped
}

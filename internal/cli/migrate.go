package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/postgres/published"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
)

type migrateCommand struct {
	Up     migrateUp     `cmd:"" help:"Apply the missing migrations, and declare the missing topics of TXSVC_CONFIG."`
	Down   migrateDown   `cmd:"" help:"Undo the newest migration. Its data is lost."`
	Status migrateStatus `cmd:"" help:"List the migrations."`
	Detach migrateDetach `cmd:"" help:"Leave a copy of the database with no messages to send or repair."`
	Grants migrateGrants `cmd:"" help:"Print the statements that create database roles with the smallest rights, or run them."`
}

// migrateFlags has the flags that choose the database, and whether the tables of
// the shipped kinds are migrated, too.
type migrateFlags struct {
	server.Database
	Example bool `env:"TXSVC_MIGRATE_EXAMPLE" help:"Include the tables of the example kinds: orders, order_items, payments."`
}

func (f migrateFlags) sets() []migrations.Set {
	if f.Example {
		return []migrations.Set{migrations.Core, migrations.Example}
	}
	return []migrations.Set{migrations.Core}
}

type migrateUp struct {
	migrateFlags
	Config string `env:"TXSVC_CONFIG" placeholder:"FILE" help:"YAML file whose topics txsvc.publish shall accept."`
	Proxy  string `env:"TXSVC_PROXY" placeholder:"HOST:PORT" help:"If set, new topics get the limits of a RocketMQ proxy."`
}

// Run applies the missing migrations, and declares the missing topics.
func (c *migrateUp) Run(ctx context.Context, out output) error {
	if err := c.Check(); err != nil {
		return err
	}

	status := out.progress()
	status.show("applying the missing migrations; large tables can take a while")
	err := migrations.UpTelling(ctx, c.DatabaseURL, output{stderr: status}.notify, c.sets()...)
	status.done()
	if err != nil {
		return err
	}

	// Only a warning, because a migration job often has the service's variables
	// without its files, and the service declares its topics itself.
	if err := c.declareTopics(ctx, out); err != nil {
		out.notify("warning: failed to declare the topics, so txsvc.publish refuses new ones until the " +
			"service starts: " +
			printableLines(err.Error()))
	}

	return (&migrateStatus{c.migrateFlags}).Run(ctx, out)
}

// declareTopics lets txsvc.publish accept the configured topics before any
// service has run.
func (c *migrateUp) declareTopics(ctx context.Context, out output) error {
	if c.Config == "" {
		return nil
	}

	topics, err := config.LoadTopics(c.Config)
	if err != nil {
		return err
	}

	db, err := server.OpenDatabase(ctx, c.DatabaseURL, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer db.Close()

	store := published.New(db)
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		topic, err := topics[name].Declared()
		if err != nil {
			return err
		}
		topic.Proxied = c.Proxy != ""

		wasMissing, err := store.DeclareMissing(ctx, topic)
		if err != nil {
			return err
		}
		if wasMissing && !out.json {
			out.notify("declared the topic " + name)
		}
	}

	return nil
}

type migrateDown struct{ migrateFlags }

// Run undoes the newest migration: of the example set with --example, else of
// the core.
func (c *migrateDown) Run(ctx context.Context, out output) error {
	if err := c.Check(); err != nil {
		return err
	}

	sets := c.sets()
	if err := migrations.Down(ctx, c.DatabaseURL, out.notify, sets[len(sets)-1]); err != nil {
		return err
	}

	return (&migrateStatus{c.migrateFlags}).Run(ctx, out)
}

type migrateStatus struct{ migrateFlags }

// Run lists the migrations.
func (c *migrateStatus) Run(ctx context.Context, out output) error {
	if err := c.Check(); err != nil {
		return err
	}

	list, err := migrations.List(ctx, c.DatabaseURL, c.sets()...)
	if err != nil {
		return err
	}

	if out.json {
		return printMigrations(out.stdout, list)
	}

	w := tabwriter.NewWriter(out.stdout, 0, 0, 2, ' ', 0)
	for _, m := range list {
		state := "missing"
		if m.Applied {
			state = "applied"
		}
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\n", m.Set, m.Version, m.File, state)
	}

	return w.Flush()
}

// printMigrations prints one JSON object for each migration.
func printMigrations(w io.Writer, list []migrations.Status) error {
	for _, m := range list {
		err := writeJSON(w, map[string]any{
			"set":     m.Set,
			"version": m.Version,
			"file":    m.File,
			"applied": m.Applied,
		})
		if err != nil {
			return err
		}
	}

	return nil
}

type migrateGrants struct {
	server.Database
	Owner     string `required:"" placeholder:"ROLE" help:"Role that runs the migrations, and owns the service's tables."`
	Service   string `required:"" placeholder:"ROLE" help:"Role that the service connects with."`
	Publisher string `placeholder:"ROLE" help:"Role of programs that publish from SQL."`
	Tables    string `placeholder:"SCHEMA" help:"Schema with the tables of your kinds, which the service may read and change then."`
	Shared    bool   `name:"share-roles" help:"Accept roles that serve another database of the server. Their passwords then open both databases."`
	Apply     bool   `help:"Run the statements in the database of TXSVC_DATABASE_URL, whose user has to be an administrator."`
}

// Run prints the SQL that grants the database roles their rights. With --apply,
// it runs the SQL.
func (c *migrateGrants) Run(ctx context.Context, out output) error {
	roles := migrations.Roles{
		Owner: c.Owner, Service: c.Service, Publisher: c.Publisher, Tables: c.Tables, Shared: c.Shared,
	}

	if !c.Apply {
		text, err := migrations.Grants(roles)
		if err != nil {
			return err
		}

		// Outside a transaction, psql would go on granting after a refusal.
		text = "begin;\n" + text + "commit;\n"
		if out.json {
			return writeJSON(out.stdout, map[string]any{"statements": text, "applied": false})
		}

		_, err = fmt.Fprint(out.stdout, text)
		return err
	}

	if err := c.Check(); err != nil {
		return err
	}

	if err := migrations.GrantTelling(ctx, c.DatabaseURL, out.notify, roles); err != nil || !out.json {
		return err
	}
	return writeJSON(out.stdout, map[string]any{"applied": true})
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/txsvc/txsvc/internal/postgres/shell"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

type sqlCommand struct {
	Text string `arg:"" optional:"" help:"The statements to run; default: --file, or standard input."`
	File string `short:"f" placeholder:"FILE" help:"Read the statements from this file."`
	Dir  string `default:".txsvc" help:"Directory of a running txsvc dev, used if no database is set."`
	server.Database
}

// Run sends the statements to the database as one transaction, unless they have
// BEGIN and COMMIT of their own, and prints their rows.
func (c *sqlCommand) Run(ctx context.Context, out output) error {
	statements, err := c.statements()
	if err != nil {
		return err
	}

	if err := (devSettings{databaseURL: &c.DatabaseURL}).fill(ctx, out, c.Dir); err != nil {
		return err
	}
	if err := c.Check(); err != nil {
		return fmt.Errorf("%w; no txsvc dev runs in %s", err, c.Dir)
	}

	return shell.Run(ctx, c.DatabaseURL, statements, func(r shell.Result) error { return printResult(out, r) })
}

func (c *sqlCommand) statements() (string, error) {
	switch {
	case c.Text != "" && c.File != "":
		return "", errors.New("give either statements or --file")
	case c.Text != "":
		return c.Text, nil
	case c.File != "":
		text, err := plaintext.ReadFile(c.File)
		return string(text), err
	default:
		text, err := plaintext.Read(os.Stdin)
		return string(text), err
	}
}

// printResult prints the rows of a statement, or its command tag.
func printResult(out output, r shell.Result) error {
	w := out.stdout
	if out.json {
		return printRows(w, r)
	}
	if len(r.Columns) == 0 {
		_, err := fmt.Fprintln(w, r.Done)
		return err
	}

	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	cells := make([]string, len(r.Columns))
	for i, name := range r.Columns {
		cells[i] = printable(name)
	}
	fmt.Fprintln(table, strings.Join(cells, "\t"))

	for _, row := range r.Rows {
		for i, value := range row {
			cells[i] = "-"
			if value != nil {
				cells[i] = printable(*value)
			}
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}

	return table.Flush()
}

func printRows(w io.Writer, r shell.Result) error {
	for _, values := range r.Rows {
		row := make(map[string]*string, len(values))
		for i, value := range values {
			row[r.Columns[i]] = value
		}

		if err := writeJSON(w, row); err != nil {
			return err
		}
	}

	return nil
}

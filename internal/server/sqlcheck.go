package server

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// SQLMistakes lets the database check the statements of a kind, without running
// them. A kind without SQL has no mistakes. An error means that the check itself
// has failed.
func (p *Plan) SQLMistakes(ctx context.Context, db *postgres.DB, kind string) ([]config.Problem, error) {
	program, ok := p.Programs[kind].(task.SQL)
	if !ok {
		return nil, nil
	}

	mistakes, err := task.Prepare(ctx, db, program)
	if err != nil {
		return nil, fmt.Errorf("kind %s: %w", kind, err)
	}

	var problems []config.Problem
	for _, m := range mistakes {
		at := p.File.Kinds[kind].Local.PlaceInSQL(m.Statement, m.Character)
		problems = append(problems, config.Problem{Line: at.Line, Column: at.Column, Path: at.Path, Message: m.Message})
	}

	return problems, nil
}

// refuseBrokenChanges returns an error if the next plan would replace a working
// kind with one whose SQL the database refuses. Other mistakes take nothing away
// from clients, and a new kind's table may come later, so sqlCheck reports those.
// A database that does not answer stops no reload.
func refuseBrokenChanges(ctx context.Context, db *postgres.DB, current, next *Plan) error {
	ctx, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()

	_, _, changed := next.File.Changes(current.File)

	var problems []config.Problem
	for _, kind := range next.Kinds {
		if !slices.Contains(changed, "kinds."+kind.Name) {
			continue
		}

		mistakes, err := next.SQLMistakes(ctx, db, kind.Name)
		if err != nil {
			break
		}
		if len(mistakes) == 0 {
			continue
		}

		if before, _ := current.SQLMistakes(ctx, db, kind.Name); len(before) == 0 {
			problems = append(problems, mistakes...)
		}
	}

	return next.File.Errors(problems)
}

// sqlCheck checks the SQL of a generation's kinds in the background, and reports
// broken kinds in the log and in /readyz. It is safe for concurrent use.
type sqlCheck struct {
	plan *Plan
	db   *postgres.DB
	log  *slog.Logger

	broken sync.Map // the text of the last error, by the name of its kind
}

// run checks each kind until it has passed once, because the database, a table
// or a grant may come after the start.
func (c *sqlCheck) run(ctx context.Context) {
	open := maps.Clone(c.plan.Programs)

	for {
		// A map's order is random, so a kind with a locked table does not
		// always keep the same others from their check.
		for kind := range open {
			checkCtx, cancel := context.WithTimeout(ctx, postgres.LongTimeout)
			mistakes, err := c.plan.SQLMistakes(checkCtx, c.db, kind)
			cancel()
			if err != nil { // the check of the database reports an outage
				break
			}

			c.record(ctx, kind, mistakes)
			if len(mistakes) == 0 {
				delete(open, kind)
			}
		}

		if len(open) == 0 || !pause.For(ctx, readinessInterval) {
			return
		}
	}
}

// record keeps the result of a kind's check, and logs it if it has changed.
func (c *sqlCheck) record(ctx context.Context, kind string, mistakes []config.Problem) {
	if len(mistakes) == 0 {
		if _, wasBroken := c.broken.LoadAndDelete(kind); wasBroken {
			c.log.InfoContext(ctx, "the database accepts the SQL of a kind now", "kind", kind)
		}
		return
	}

	err := c.plan.File.Errors(mistakes)
	if before, _ := c.broken.Swap(kind, err.Error()); before != err.Error() {
		c.log.WarnContext(ctx, "the database refuses the SQL of a kind; its requests fail", "kind", kind, "error", err)
	}
}

// checks returns a failed check of /readyz for each broken kind. /readyz needs no
// key, so only the log has PostgreSQL's message.
func (c *sqlCheck) checks() (checks []http.Check) {
	for _, kind := range c.plan.Kinds {
		if _, isBroken := c.broken.Load(kind.Name); isBroken {
			checks = append(checks, degradingCheck("kind:"+kind.Name, false,
				"the database refuses the SQL of this kind, so its requests fail; the log and txsvc doctor have the error"))
		}
	}

	return checks
}

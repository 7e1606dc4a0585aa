package cli

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"os"
	"os/user"
	"time"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/http/operator"
	"github.com/txsvc/txsvc/internal/postgres/audit"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type reconcileCommand struct {
	Since  string `required:"" placeholder:"DURATION_OR_TIME" help:"Compare messages that were delivered since this time, e.g. 1h or 2030-01-31T12:00:00Z."`
	Until  string `placeholder:"DURATION_OR_TIME" help:"Compare messages that were delivered until this time; default: now."`
	Topic  string `placeholder:"T" help:"Only the messages of this topic."`
	Repair bool   `help:"Send the missing messages again."`
	Reason string `placeholder:"TEXT" help:"Reason for the audit record. Required with --repair."`
	remote
	server.Database `group:"Without a URL: the settings of serve"`
	server.Broker   `group:"Without a URL: the settings of serve"`
	server.Options  `group:"Without a URL: the settings of serve"`
}

const (
	maxReasonLength = 500      // characters, as in the API
	maxLineSize     = 64 << 20 // bytes; a result names each queue that cannot be read, and each group that is ahead
)

// Run compares delivered rows with the queues. It asks a running service,
// unless it has the settings of serve and no URL.
func (c *reconcileCommand) Run(ctx context.Context, code server.Code, out output) error {
	q, err := c.request(time.Now())
	if err != nil {
		return err
	}

	report := newReconciliationReport(out, &q)
	hasServeSettings := c.DatabaseURL != "" || len(c.Nameservers) > 0 || c.Proxy != ""
	if c.URL == "" && hasServeSettings {
		err = c.compareDirectly(ctx, code, out, q, report)
	} else {
		err = c.compareViaService(ctx, out, &q, report)
	}
	report.status.done()

	switch {
	case err != nil && ctx.Err() != nil && q.Repair:
		return errors.New("interrupted: the service still sends the messages that were listed; " +
			"repeat the command for the remaining messages")
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted: nothing was changed")
	case err != nil:
		return err
	}

	return report.outcome()
}

// request checks the flags.
func (c *reconcileCommand) request(now time.Time) (q txn.Reconciliation, err error) {
	q = txn.Reconciliation{Topic: c.Topic, Repair: c.Repair, Reason: c.Reason}

	q.Since, err = parseTime("--since", c.Since, now)
	if err != nil {
		return q, err
	}

	if c.Until != "" {
		q.Until, err = parseTime("--until", c.Until, now)
		if err != nil {
			return q, err
		}
	}

	switch {
	case q.Since.After(now):
		err = errors.New("--since is in the future")
	case c.Until != "" && q.Until.Before(q.Since):
		err = errors.New("--until is before --since")
	case c.Repair && c.Reason == "":
		err = errors.New("--repair needs --reason: say why, for the audit record")
	case !utf8.ValidString(c.Reason) || utf8.RuneCountInString(c.Reason) > maxReasonLength:
		err = fmt.Errorf("--reason must be UTF-8, and have at most %d characters", maxReasonLength)
	case !utf8.ValidString(c.Topic):
		err = errors.New("--topic must be UTF-8")
	}

	return q, err
}

// parseTime reads a time, or a duration before now.
func parseTime(flag, text string, now time.Time) (time.Time, error) {
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}

	at, err := time.Parse(time.RFC3339, text)
	if err != nil || at.Before(time.Unix(0, 0)) {
		return at, fmt.Errorf("%s: %q is neither a duration before now, like 90m or 48h, "+
			"nor a time like 2030-01-31T12:00:00Z", flag, text)
	}

	return at, nil
}

// compareViaService lets a running service compare, and passes the lines of its
// answer to the report.
func (c *reconcileCommand) compareViaService(
	ctx context.Context, out output, q *txn.Reconciliation, report *reconciliationReport,
) error {
	if err := c.fillFromDev(out); err != nil {
		return fmt.Errorf("%w; or give the settings of serve", err)
	}

	body, err := json.Marshal(struct {
		Since  time.Time `json:"since"`
		Until  time.Time `json:"until,omitzero"`
		Topic  string    `json:"topic,omitzero"`
		Repair bool      `json:"repair"`
		Reason string    `json:"reason,omitzero"`
	}{q.Since.UTC(), q.Until.UTC(), q.Topic, q.Repair, q.Reason})
	if err != nil {
		return err
	}

	header := nethttp.Header{"Content-Type": {"application/json"}}
	answer, err := c.open(ctx, nethttp.MethodPost, "/v1/reconciliations", header, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer answer.Close()

	lines := bufio.NewScanner(answer)
	lines.Buffer(nil, maxLineSize)
	for report.err == nil && lines.Scan() {
		report.addLine(lines.Bytes())
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("the service's answer was cut off, so repeat the command: %w", err)
	}

	return report.err
}

// compareDirectly opens the database and the brokers itself.
func (c *reconcileCommand) compareDirectly(
	ctx context.Context, code server.Code, out output, q txn.Reconciliation, report *reconciliationReport,
) error {
	if err := errors.Join(c.Database.Check(), c.Broker.Check()); err != nil {
		return err
	}
	if c.Config == "" { // the kinds say which rows have their bodies
		return errNoConfig
	}

	file, err := config.Load(c.Config, code.Selectors)
	if err != nil {
		return err
	}

	settings := server.Settings{Code: code, Database: c.Database, Broker: c.Broker, Options: c.Options, File: file}
	log := slog.New(&plainHandler{w: report.status, level: slog.LevelError})
	if account, err := user.Current(); err == nil {
		q.By = account.Username
	}

	run := func() error {
		return server.Reconcile(ctx, settings, log, func(r *repair.Reconciler) error {
			result, err := operator.ReconcileInLines(ctx, r, q, report.addLine)
			if err == nil {
				report.addLine(result)
			}
			return errors.Join(err, report.err)
		})
	}

	if !q.Repair {
		return run()
	}
	return c.runAudited(ctx, out, &q, log, run)
}

// runAudited runs a repair between the begin and the end of its audit record. The
// record names the user and the host of the command.
func (c *reconcileCommand) runAudited(
	ctx context.Context, out output, q *txn.Reconciliation, log *slog.Logger, run func() error,
) error {
	db, err := server.OpenDatabase(ctx, c.DatabaseURL, txn.DefaultTiming(), log)
	if err != nil {
		return err
	}
	defer db.Close()
	db.Pool().StayPassiveOnCopies()

	records := audit.New(db, log)
	record := operator.ReconciliationRecord(q)
	record.Action = "txsvc reconcile --repair"
	record.Outcome = access.OutcomeBegun
	record.RequestID = rand.Text()
	record.Principal = q.By
	record.Remote, _ = os.Hostname() // the record is still useful without it

	id, err := records.Begin(ctx, record)
	if err != nil {
		return fmt.Errorf("the audit record could not be written, so nothing was done: %w", err)
	}

	outcome := access.OutcomeDone
	if err = run(); err != nil {
		outcome = access.OutcomeFailed
	}

	if err := records.End(context.WithoutCancel(ctx), id, outcome, 0); err != nil {
		out.notify("warning: " + err.Error())
	}

	return err
}

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/keyfile"
	"github.com/txsvc/txsvc/internal/cli/doctor"
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/postgres/apikeys"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type doctorCommand struct {
	Dir string `default:".txsvc" help:"Directory of a running txsvc dev, used if no name servers are set."`
	server.Database
	server.Broker
	server.Options
}

// Run checks everything that serve needs, with the same settings, and prints
// the findings. A failed check does not stop the others.
func (c *doctorCommand) Run(ctx context.Context, code server.Code, out output) error {
	e := examination{doctorCommand: c, code: code, log: slog.New(slog.DiscardHandler)}
	status := out.progress()
	e.examine(ctx, out, status)
	status.done()

	if err := e.print(out); err != nil {
		return err
	}

	if code := e.report.ExitCode(); code != 0 {
		return exitError{errors.New("doctor: " + e.report.Summary()), code}
	}
	return nil
}

// examination is one run of txsvc doctor.
type examination struct {
	*doctorCommand
	code   server.Code
	log    *slog.Logger
	report doctor.Report
	plan   *server.Plan // nil: the file of kinds cannot be used
}

func (e *examination) print(out output) error {
	if out.json {
		text, err := json.MarshalIndent(&e.report, "", "  ")
		if err != nil {
			return err
		}
		return writeRawJSON(out.stdout, text)
	}

	var text strings.Builder
	if err := e.report.WriteText(&text); err != nil {
		return err
	}

	_, err := fmt.Fprint(out.stdout, printableLines(text.String()))
	return err
}

func (e *examination) examine(ctx context.Context, out output, status *progress) {
	dev := devSettings{cluster: &e.Cluster, databaseURL: &e.DatabaseURL, config: &e.Config}
	if err := dev.fill(ctx, out, e.Dir); err != nil {
		e.report.Add(doctor.Finding{
			Severity: doctor.Warning,
			About:    "settings",
			Found:    err.Error(),
			Why:      "the kinds cannot be checked",
			Do:       "name the kinds file with --config",
		})
	}

	e.expectNoError("settings", e.Options.Check(false))
	e.examineKinds()

	var db *postgres.DB
	var connection *pgconn.Config
	if e.expectNoError("settings", e.Database.Check()) {
		var err error
		db, err = server.OpenDatabase(ctx, e.PoolURL(e.DatabaseURL), txn.DefaultTiming(), e.log)
		if e.expectNoError("settings", err) {
			defer db.Close()
			connection = &db.Pool().Config().ConnConfig.Config

			status.show("asking the database")
			e.examineDatabase(ctx, db)
			e.examineKeys(ctx, db)
		}
	}

	e.report.Add(e.productionSettings(connection).Judge()...)

	if e.expectNoError("settings", e.Broker.Check()) {
		status.show("asking name servers and brokers")
		e.examineBrokers(ctx, db)
	}
}

// expectNoError reports whether err is nil. Otherwise it adds a finding,
// because serve does not start with such an error.
func (e *examination) expectNoError(about string, err error) bool {
	if err != nil {
		do := "correct the setting; docs/configuration.md lists all settings"
		if about == "kinds" {
			do = "correct the file; docs/kinds.md has its options"
		}

		e.report.Add(doctor.Finding{
			Severity: doctor.Problem,
			About:    about,
			Found:    err.Error(),
			Why:      "txsvc serve does not start until this is fixed",
			Do:       do,
		})
	}

	return err == nil
}

// examineKinds reads the file of kinds as serve does.
func (e *examination) examineKinds() {
	const about = "kinds"
	if e.Config == "" {
		e.expectNoError("settings", errNoConfig)
		return
	}

	file, err := config.Load(e.Config, e.code.Selectors)
	if !e.expectNoError(about, err) {
		return
	}

	for _, warning := range file.Warnings {
		e.report.Add(doctor.Finding{
			Severity: doctor.Warning,
			About:    about,
			Found:    file.Name + ":" + warning.String(),
			Why:      "the service starts, but may not do what you intend",
			Do:       "correct the file; docs/kinds.md has its options",
		})
	}

	e.plan, err = e.code.Plan(file, e.Participants, txn.DefaultTiming())
	if e.expectNoError(about, err) {
		e.report.AddOK(about, fmt.Sprintf("%s has %d, and %d topics", file.Name, len(e.plan.Kinds), len(file.Topics)))
	}
}

// serverTimeout limits the time for all requests to one server.
const serverTimeout = 15 * time.Second

// examineKeys loads the API keys, the token issuer's public keys and the TLS
// certificates, as serve does.
func (e *examination) examineKeys(ctx context.Context, db *postgres.DB) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()

	stored := apikeys.New(db, e.log)
	if e.APIKeysDB {
		stored.Read(ctx)
	}

	guard, err := e.AuthOptions.Open(ctx, nil, stored, e.log)
	if !e.expectNoError("settings", err) {
		return
	}

	if warning := keyfile.Warning(e.APIKeysFile); warning != "" {
		e.report.Add(doctor.Finding{
			Severity: doctor.Warning,
			About:    "api_keys_file",
			Found:    warning,
			Why:      "this name matches nothing, so the key gets 403 for the kinds or topics that were meant",
			Do:       "correct the file",
		})
	}

	now := time.Now()
	for _, expiry := range guard.Expiries() {
		if expiry.IsNear(now) {
			e.report.Add(doctor.KeyExpiry(expiry.Name, expiry.At, now))
		}
	}

	for _, check := range guard.Checks {
		e.addCheck(check())
	}
}

// readOnlyLists keeps the router of txsvc doctor from storing accepted queues.
type readOnlyLists struct{ *accepted.Lists }

// AcceptFirst implements routing.Store. It returns the queues as accepted
// without storing them, which is left to the service.
func (readOnlyLists) AcceptFirst(
	_ context.Context, _ string, queues []txn.Queue, selector string,
) (txn.AcceptedQueues, error) {
	return txn.AcceptedQueues{Queues: queues, Selector: selector}, nil
}

// examineBrokers checks name servers and brokers. It uses a separate producer
// group, so that it gets no check-backs. db is nil if the database's settings
// are invalid.
func (e *examination) examineBrokers(ctx context.Context, db *postgres.DB) {
	ctx, cancel := context.WithTimeout(ctx, 2*serverTimeout)
	defer cancel()

	if e.Broker.Proxy != "" {
		e.examineProxy(ctx, db)
		return
	}

	b := e.Broker
	b.Group = "txsvc-doctor"
	b.Transport = server.TransportNative
	mq, err := rocketmq.New(b.ClientConfig(e.log))
	if !e.expectNoError("settings", err) {
		return
	}
	defer disconnect(ctx, mq)

	topics := e.topics()
	startCtx, cancelStart := context.WithTimeout(ctx, server.StartTimeout)
	err = mq.Start(startCtx, topics, func(context.Context, txn.Message, txn.Half) {})
	cancelStart()
	if !e.expectNoError("nameserver", err) {
		return
	}

	e.examineDependencies(ctx, db, mq, topics)

	foreign := mq.ForeignBrokers()
	for _, broker := range mq.Brokers() {
		if slices.Contains(foreign, broker) {
			e.report.Add(doctor.Finding{
				Severity: doctor.Note,
				About:    "broker:" + broker,
				Found:    "the broker has none of the configured topics, so its settings are not checked",
			})
			continue
		}

		// An earlier finding reports a broker that does not answer.
		if mq.Answers(broker) {
			e.examineBrokerSettings(ctx, mq, broker)
		}
	}
}

func (e *examination) examineBrokerSettings(ctx context.Context, mq *rocketmq.Client, name string) {
	facts, err := mq.Inspect(ctx, name)
	if err != nil {
		e.report.Add(doctor.Finding{
			Severity: doctor.Note,
			About:    "broker:" + name,
			Found:    "the broker's settings cannot be read: " + withoutCode(err).Error(),
			Why:      "settings that weaken a guarantee may go unnoticed",
			Do:       "run the command again; if the broker denied access, use an administrator's access key",
		})
		return
	}

	broker := doctor.Broker{Name: name, Version: facts.Version, Settings: facts.Settings}
	e.report.Add(broker.Judge(facts.ClockAhead)...)
}

// topics returns the configured topics, or nil if the file of kinds cannot be used.
func (e *examination) topics() []string {
	if e.plan == nil {
		return nil
	}
	return server.TopicNames(e.plan.File)
}

// examineProxy checks the proxy. The brokers' settings cannot be read through it.
func (e *examination) examineProxy(ctx context.Context, db *postgres.DB) {
	mq, err := e.Broker.Proxied(e.log)
	if !e.expectNoError("settings", err) {
		return
	}
	defer func() { _ = mq.Close(ctx) }()

	topics := e.topics()
	_ = mq.Start(ctx, topics, nil) // the checks below report servers that do not answer
	e.examineDependencies(ctx, db, mq, topics)
}

// examineDependencies runs the checks of /readyz.
func (e *examination) examineDependencies(ctx context.Context, db *postgres.DB, mq server.Messaging, topics []string) {
	if db == nil || e.plan == nil {
		foreign := mq.ForeignBrokers()
		for _, c := range mq.Check(ctx, topics) {
			if !server.IsAboutBroker(c.Name, foreign) {
				e.addCheck(server.NewCheck(c.Name, c.Err, c.Detail, false))
			}
		}
		return
	}

	lists := accepted.New(db)
	retired, _ := lists.RetiredBrokers(ctx) // an error is found by the check of the database
	router := routing.New(e.plan.Routes(txn.DefaultTiming()), mq, readOnlyLists{lists}, prometheus.NewRegistry(), e.log)
	for _, check := range server.NewDependencies(db, mq, router, e.plan.Kinds).Check(ctx, retired) {
		e.addCheck(check)
	}
}

// addCheck adds the finding for a check, unless an earlier finding already covers it.
func (e *examination) addCheck(c http.Check) {
	category, _, _ := strings.Cut(c.Name, ":")
	needsNameserver := category == "broker" || category == "topic"

	switch {
	case category == "database" && (c.OK || e.report.Has(doctor.Problem, "database", "migrations")):
	case category == "broker" && c.OK && c.Detail == "": // the finding with the broker's version covers this
	case needsNameserver && !c.OK && e.report.Has(doctor.Problem, "nameserver"):
	default:
		e.report.Add(doctor.Check{Name: c.Name, OK: c.OK, Degrades: c.Degrades, Detail: c.Detail}.Judge())
	}
}

// onOneLine joins the distinct lines of an error. Lines repeat because pgx
// tries each address twice.
func onOneLine(err error) string {
	var lines []string
	for line := range strings.Lines(err.Error()) {
		if line = strings.TrimSpace(line); !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}

	return strings.Join(lines, " ")
}

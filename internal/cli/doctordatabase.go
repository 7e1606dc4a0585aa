package cli

import (
	"cmp"
	"context"
	"strings"

	"github.com/txsvc/txsvc/internal/cli/doctor"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/published"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/migrations"
)

// databaseLogins is the number of logins that the checks of the database need.
const databaseLogins = 8

func (e *examination) examineDatabase(ctx context.Context, db *postgres.DB) {
	const about = "database"
	loginTime := databaseLogins * db.Pool().Config().ConnConfig.ConnectTimeout
	ctx, cancel := context.WithTimeout(ctx, serverTimeout+loginTime)
	defer cancel()

	facts, err := db.Inspect(ctx)
	if err != nil {
		failed := doctor.Check{Name: about, Detail: onOneLine(err)}
		e.report.Add(failed.Judge())
		return
	}

	// The check of the standbys comes later, and needs a connection of its own. Open
	// it now, because a slow login would look like a standby that does not answer.
	_, _ = db.AwaitDurable(ctx)

	database := doctor.Database{
		Version:          facts.Version,
		VersionNumber:    facts.Number,
		Settings:         facts.Settings,
		Role:             facts.Role,
		Superuser:        facts.Superuser,
		OwnsSchema:       facts.OwnsSchema,
		ConnectionLimit:  facts.ConnectionLimit,
		PoolSize:         facts.Pool,
		MissingRights:    facts.Missing,
		ClockAhead:       facts.ClockAhead,
		HidesWALPosition: facts.HidesLog,
	}
	e.report.Add(database.Judge()...)

	rights := doctor.Rights{
		Role:              facts.Role,
		WritableTables:    facts.Surplus,
		BlockedPublishers: facts.BlockedPublishers,
	}
	e.report.Add(rights.Judge()...)

	if facts.Passive != "" {
		e.report.Add(doctor.Passive(facts.Passive))
	}
	e.examineMigrations(ctx)
	e.examineOwners(ctx, db)
	e.examineHealth(ctx, db)

	if size, err := db.ReadSize(ctx); err == nil { // missing tables and rights are reported above
		disk := doctor.Size{Bytes: size.Bytes, Rows: size.Rows, PerSecond: size.PerSecond, Retention: e.Retention}
		e.report.Add(disk.Judge())
	}

	overdue, _ := published.New(db).Overdue(ctx) // missing tables and rights are reported above
	for _, topic := range overdue {
		e.report.Add(doctor.Overdue(topic))
	}

	if found := server.DescribeParked(ctx, db); found != "" {
		e.report.Add(doctor.Parked(found))
	}

	if e.plan != nil {
		e.examineSQL(ctx)
	}
}

// examineSQL lets the database check the statements of all kinds.
func (e *examination) examineSQL(ctx context.Context) {
	mistakes, err := findSQLMistakes(ctx, e.DatabaseURL, e.plan)
	if err != nil {
		e.report.Add(doctor.Finding{
			Severity: doctor.Note,
			About:    "kinds",
			Found:    "the SQL of the kinds could not be checked: " + onOneLine(err),
		})
	}

	for _, m := range mistakes {
		e.report.Add(doctor.Finding{
			Severity: doctor.Problem,
			About:    "kinds",
			Found:    e.plan.File.Name + ":" + m.String(),
			Why:      "with this file, requests of this kind get 500",
			Do:       "correct the statement, create the missing table, column or function, or grant the missing right",
		})
	}
}

func (e *examination) examineMigrations(ctx context.Context) {
	list, err := migrations.List(ctx, e.DatabaseURL, migrations.Core)
	if err != nil { // for example, behind a connection pooler
		e.report.Add(doctor.Finding{
			Severity: doctor.Note,
			About:    "migrations",
			Found:    "the migrations cannot be listed: " + onOneLine(err),
		})
		return
	}

	if names, _ := migrations.Lacking(ctx, e.DatabaseURL); len(names) > 0 {
		e.report.Add(doctor.Finding{
			Severity: doctor.Problem,
			About:    "migrations",
			Found:    "the database lacks " + strings.Join(names, ", ") + ", as after a partial restore",
			Why:      "requests fail, and without primary keys the database can commit an id twice",
			Do:       migrations.WayOut,
		})
		return
	}

	all := make([]doctor.Migration, len(list))
	for i, m := range list {
		all[i] = doctor.Migration{File: m.File, Applied: m.Applied}
	}
	e.report.Add(doctor.Migrations(all))
}

// examineOwners looks for objects that do not belong to the owner of the schema.
func (e *examination) examineOwners(ctx context.Context, db *postgres.DB) {
	found, _ := migrations.Misowned(ctx, e.DatabaseURL) // it fails behind a connection pooler
	finding := doctor.Finding{
		Severity: doctor.Warning,
		About:    "rights",
		Found:    found,
		Why:      "the owner cannot migrate them, and the service may lack rights on them",
		Do:       migrations.OwnersWayOut,
	}

	if db.IsPublishBroken(ctx) {
		finding.Severity = doctor.Problem
		finding.Found = cmp.Or(found, "some functions belong to another role than the owner of the schema")
		finding.Why = "each call of txsvc.publish fails, and takes its transaction with it"
	}

	if finding.Found != "" {
		e.report.Add(finding)
	}
}

func (e *examination) examineHealth(ctx context.Context, db *postgres.DB) {
	facts, err := db.ReadHealth(ctx)
	if err != nil && !e.report.Has(doctor.Problem, "migrations") {
		e.report.Add(doctor.Finding{Severity: doctor.Note, About: "database", Found: onOneLine(err)})
	}

	health := doctor.Health{
		HiddenCatalogs: facts.Hidden,
		InvalidIndexes: facts.InvalidIndexes,
		NotifyQueue:    facts.NotifyQueue,
	}
	for _, s := range facts.Snapshots {
		health.Snapshots = append(health.Snapshots, doctor.Snapshot(s))
	}

	e.report.Add(health.Judge()...)
}

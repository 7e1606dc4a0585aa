package activity

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn/tally"
)

var selectSums = stmt.New(`SELECT date_bin(@step, minute, @from), name, sum(count)::bigint
	FROM txsvc.activity
	WHERE minute >= @from AND minute <= @until
	GROUP BY 1, 2`)

// selectBacklogs begins with the last row before the span, because that row holds
// until the next one.
var selectBacklogs = stmt.New(`SELECT minute, peak, peak_age, waiting, oldest_since FROM txsvc.backlog
	WHERE minute >= coalesce((SELECT max(minute) FROM txsvc.backlog WHERE minute < @from), @from)
		AND minute <= @until
	ORDER BY minute`)

// backlogRow is a row of txsvc.backlog.
type backlogRow struct {
	Minute      time.Time
	Peak        int64
	PeakAge     time.Duration
	Waiting     int64
	OldestSince time.Time
}

// Read returns the activity of a number of steps, of which the last one
// contains now. A step is a whole number of minutes.
func (c *Counts) Read(ctx context.Context, now time.Time, step time.Duration, steps int) (tally.Activity, error) {
	from := now.UTC().Truncate(step).Add(-time.Duration(steps-1) * step)
	a := tally.Activity{Total: tally.Period{From: from}, Steps: make([]tally.Period, steps), Backlog: c.tally.Backlog()}
	for i := range a.Steps {
		a.Steps[i].From = from.Add(time.Duration(i) * step)
	}

	var changes []backlogRow
	batch := &pgx.Batch{}
	batch.Queue(selectSums, stmt.Args{"from": from, "until": now, "step": step}).Query(func(rows pgx.Rows) error {
		var at time.Time
		var name string
		var n int64
		_, err := pgx.ForEachRow(rows, []any{&at, &name, &n}, func() error {
			a.Steps[at.Sub(from)/step].Add(name, n)
			a.Total.Add(name, n)
			return nil
		})
		return err
	})
	batch.Queue(selectBacklogs, stmt.Args{"from": from, "until": now}).Query(func(rows pgx.Rows) (err error) {
		changes, err = pgx.CollectRows(rows, pgx.RowToStructByPos[backlogRow])
		return err
	})

	if err := c.db.BatchUnconfirmed(ctx, batch); err != nil {
		return tally.Activity{}, postgres.Wrap(err, "reading counts")
	}

	addBacklog(&a, changes, now, step)
	return a, nil
}

// addBacklog walks through the minutes of the span. In a minute without a row,
// the stuck messages of the last row are still waiting, and grow older.
func addBacklog(a *tally.Activity, changes []backlogRow, now time.Time, step time.Duration) {
	from := a.Total.From
	var last backlogRow
	if len(changes) > 0 && changes[0].Minute.Before(from) {
		last = changes[0]
		changes = changes[1:]
	}

	for minute := from; !minute.After(now); minute = minute.Add(time.Minute) {
		p := &a.Steps[minute.Sub(from)/step]
		for len(changes) > 0 && !changes[0].Minute.After(minute) {
			last = changes[0]
			changes = changes[1:]
			p.RecordBacklog(last.Peak, last.PeakAge)
		}

		if last.Waiting > 0 && last.PeakAge >= stuckAge {
			p.RecordBacklog(last.Waiting, min(minute.Add(time.Minute).Sub(last.OldestSince), now.Sub(last.OldestSince)))
		}
		a.Total.RecordBacklog(p.Waiting, p.Oldest)
	}
}

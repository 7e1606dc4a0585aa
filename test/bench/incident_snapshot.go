package main

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// maxCostGrowth limits PostgreSQL's CPU time for a message in the last minute of
// a snapshot, relative to the first minute.
const maxCostGrowth = 1.5

// snapshotIncidents keep vacuum from removing dead rows.
var snapshotIncidents = []incident{
	{name: "snapshot", isSnapshot: true, cause: (*deployment).holdSnapshot},
	{name: "standby", isSnapshot: true, prepare: (*deployment).startStandby, cause: (*deployment).queryStandby},
}

// startStandby starts a standby with hot_standby_feedback, unless one runs. It
// stays until the benchmark ends.
func (d *deployment) startStandby(ctx context.Context) error {
	if d.bench.standby != nil {
		return nil
	}

	primary, standby, err := rig.Servers(d.bench.stack)
	if err != nil {
		return err
	}

	d.bench.standby = standby
	if err := standby.Follow(ctx, primary); err != nil {
		return err
	}

	return d.awaitFeedback(ctx)
}

// awaitFeedback waits for the standby's first feedback. Until then, the primary
// removes rows that the standby's queries need.
func (d *deployment) awaitFeedback(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	db, err := pgx.Connect(ctx, d.databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close(ctx)

	const query = `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE xmin IS NOT NULL)`
	for hasFeedback := false; !hasFeedback; {
		pause.For(ctx, time.Second)
		if err := db.QueryRow(ctx, query).Scan(&hasFeedback); err != nil {
			return fmt.Errorf("waiting for the standby's feedback: %w", err)
		}
	}

	return nil
}

// queryStandby runs a long query on the standby.
func (d *deployment) queryStandby(ctx context.Context) error {
	address, err := url.Parse(d.databaseURL)
	if err != nil {
		return err
	}
	address.Host = d.bench.standby.Addr()

	db, err := pgx.Connect(ctx, address.String())
	if err != nil {
		return fmt.Errorf("connecting to the standby: %w", err)
	}
	defer db.Close(ctx)

	// Without the feedback, the standby would cancel this query.
	_, err = db.Exec(ctx, `SELECT pg_sleep($1)`, d.bench.Incidents.snapshot.Seconds())
	return err
}

// holdSnapshot takes a snapshot and locks like pg_dump, and reads no rows.
func (d *deployment) holdSnapshot(ctx context.Context) error {
	db, err := pgx.Connect(ctx, d.databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close(ctx)

	_, err = db.Exec(ctx, `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
		DO $$ BEGIN EXECUTE (SELECT format('LOCK %s IN ACCESS SHARE MODE', string_agg('txsvc.' || tablename, ', '))
			FROM pg_tables WHERE schemaname = 'txsvc'); END $$`)
	if err != nil {
		return fmt.Errorf("taking a snapshot: %w", err)
	}

	pause.For(ctx, d.bench.Incidents.snapshot)

	_, err = db.Exec(ctx, `COMMIT`) // it fails if the server has ended the snapshot early
	return err
}

// costsByMinute returns PostgreSQL's CPU time for a message, in µs, in each whole
// minute of the incident.
func (c *cell) costsByMinute() (costs []float64) {
	const secondsPerMinute = 60

	during := slices.DeleteFunc(slices.Clone(c.Series), func(s second) bool { return s.Phase != phaseDuring })
	for minute := range slices.Chunk(during[:len(during)-len(during)%secondsPerMinute], secondsPerMinute) {
		var cpu, accepted float64
		for _, s := range minute {
			cpu += float64(s.PostgresCPU)
			accepted += float64(s.Accepted)
		}
		costs = append(costs, 1000*cpu/max(accepted, 1))
	}

	return costs
}

// costGrowth compares the last minute with the first. It is 1 for a shorter incident.
func (c *cell) costGrowth() float64 {
	costs := c.costsByMinute()
	if len(costs) == 0 {
		return 1
	}
	return costs[len(costs)-1] / costs[0]
}

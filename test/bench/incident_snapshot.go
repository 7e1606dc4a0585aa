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

// maxCostGrowth limits PostgreSQL's CPU time and buffers for a message in the last
// minute of a snapshot, relative to the minute before the snapshot.
const maxCostGrowth = 1.5

const secondsPerMinute = 60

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

// readBuffers returns the buffers that all sessions of the database have read.
// A session reports them once per second.
func readBuffers(ctx context.Context, db *pgx.Conn) (buffers int64, err error) {
	const query = `SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = current_database()`
	if err := db.QueryRow(ctx, query).Scan(&buffers); err != nil {
		return 0, fmt.Errorf("reading the database's buffers: %w", err)
	}
	return buffers, nil
}

// resource returns how much of something PostgreSQL has used in a second.
type resource func(second) int64

func cpuMicroseconds(s second) int64 { return 1000 * s.PostgresCPU }
func buffersRead(s second) int64     { return s.Buffers }

// costsByMinute returns the cost of a message before the snapshot, and then in each
// whole minute of the snapshot.
func (c *cell) costsByMinute(used resource) []float64 {
	inPhase := func(p phase) []second {
		return slices.DeleteFunc(slices.Clone(c.Series), func(s second) bool { return s.Phase != p })
	}

	costs := []float64{costPerMessage(inPhase(phaseBefore), used)}
	for minute := range slices.Chunk(inPhase(phaseDuring), secondsPerMinute) {
		if len(minute) == secondsPerMinute {
			costs = append(costs, costPerMessage(minute, used))
		}
	}

	return costs
}

func costPerMessage(seconds []second, used resource) float64 {
	var sum, accepted int64
	for _, s := range seconds {
		sum += used(s)
		accepted += int64(s.Accepted)
	}
	return float64(sum) / float64(max(accepted, 1))
}

// costGrowth compares the snapshot's last minute with the time before the snapshot.
// It is 1 for a shorter incident.
func (c *cell) costGrowth(used resource) float64 {
	costs := c.costsByMinute(used)
	return costs[len(costs)-1] / costs[0]
}

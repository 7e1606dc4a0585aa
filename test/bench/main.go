// Command bench measures the cost of a message. It compares the service with
// handlers that send no message, and with other ways to change a database and
// send a message as one unit. All of them take turns within one run. They share
// one machine, one real PostgreSQL and one real RocketMQ, which bench starts in
// a temporary directory. docs/benchmark.md explains the measurements. It is a
// tool, not part of the service, and runs on Linux only.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := measure(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// options are the values of the flags.
type options struct {
	Only        string        `json:"only,omitempty"`
	Rounds      int           `json:"rounds"`
	Duration    time.Duration `json:"duration"`
	Warm        time.Duration `json:"warm"`
	Cold        time.Duration `json:"cold"`
	Steady      time.Duration `json:"steady"`
	Connections int           `json:"connections"`
	Rates       string        `json:"rates"`
	OpenRounds  int           `json:"open_rounds"`
	Delay       time.Duration `json:"delay"`
	Linger      time.Duration `json:"linger"`
	JSON        string        `json:"-"`
	SVG         string        `json:"-"`
	Root        string        `json:"-"`
	Against     string        `json:"-"`
	Profile     string        `json:"-"`
	NoVerify    bool          `json:"no_verify,omitempty"`
	SyncFlush   bool          `json:"sync_flush,omitempty"`
	EqualSafety bool          `json:"equal_safety,omitempty"`
	SyncStandby bool          `json:"sync_standby,omitempty"`
	Replicas    int           `json:"replicas"`
	Rows        int           `json:"rows,omitempty"`
	RowsAge     time.Duration `json:"rows_age,omitempty"`

	Overload            float64       `json:"-"`
	OverloadConnections int           `json:"-"`
	Soak                time.Duration `json:"-"`
	PowerCut            time.Duration `json:"-"`
	Backlog             int           `json:"-"`
	Scheduled           int           `json:"-"`

	Incidents incidentOptions `json:"-"`
	Company   string          `json:"-"`
	Restarts  int             `json:"-"`

	Surroundings string `json:"-"`
}

func measure(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.StringVar(&o.Only, "only", "", "names of contenders, with commas between; default: all")
	flags.IntVar(&o.Rounds, "rounds", 5,
		"rounds of the closed loop, each of all contenders in turn; also of -overload and -company brokers; "+
			"for -surroundings, the most rounds of a turn that seems too costly")
	flags.DurationVar(&o.Duration, "duration", 5*time.Second, "of one measurement")
	flags.DurationVar(&o.Warm, "warm", 2*time.Second, "load before each measurement")
	flags.DurationVar(&o.Cold, "cold", 5*time.Second,
		"least load before the first measurement, which does not count; 0: all measurements count")
	flags.DurationVar(&o.Steady, "steady", 5*time.Minute,
		"longest wait for a JVM's CPU time per request to become steady; 0: no wait")
	flags.IntVar(&o.Connections, "connections", 32, "of the closed loop; the open loop uses up to 4 times as many")
	flags.StringVar(&o.Rates, "rates", "0.25,0.5,0.75",
		"rates of the open loop, as parts of what each contender reached in the closed loop; empty: no open loop")
	flags.IntVar(&o.OpenRounds, "open-rounds", 3, "rounds of the open loop, for each rate")
	flags.DurationVar(&o.Delay, "network", time.Millisecond,
		"in each direction to PostgreSQL and the broker, for further rounds with one connection; 0: no such rounds")
	flags.DurationVar(&o.Linger, "linger", 40*time.Second,
		"how long after the last answer the topics are read, because copies may come late")
	flags.BoolVar(&o.NoVerify, "no-verify", false, "do not compare answers, rows and messages at the end")
	flags.BoolVar(&o.SyncFlush, "sync-flush", false,
		"the broker confirms a message only when it is on the disk; not with -incidents, -company or -surroundings")
	flags.BoolVar(&o.EqualSafety, "equal-safety", false,
		"java and tuned send to a second broker, which has SYNC_FLUSH; only for HTTP requests, with -network 0")
	flags.BoolVar(&o.SyncStandby, "sync-standby", false,
		"each COMMIT of the closed loop waits for a standby; a second turn does not wait")
	flags.IntVar(&o.Replicas, "replicas", 1, "processes of each contender, which share the connections")
	flags.IntVar(&o.Rows, "rows", 0, "of delivered transactions that the service's table has before")
	flags.DurationVar(&o.RowsAge, "rows-age", time.Hour,
		"of these rows; what is older than 7 days is deleted while contenders are measured")
	flags.StringVar(&o.JSON, "json", "", "file for the results as JSON")
	flags.StringVar(&o.SVG, "svg", "", "file for the results as a chart")
	flags.StringVar(&o.Profile, "profile", "",
		"file for the service's CPU profile of all measurements in a closed loop; it costs some speed")
	flags.StringVar(&o.Against, "against", "",
		"another build of txsvc, such as a release, that takes each turn of the closed loop too; implies -no-verify. "+
			"For -surroundings, the baseline: a program or a commit; default: "+lastRelease)
	flags.StringVar(&o.Root, "root", ".", "of this repository, for the programs that are built")
	flags.Float64Var(&o.Overload, "overload", 0,
		"measure nothing else than what happens at so many times the capacity, for -duration; "+
			"of sql unless -only says otherwise")
	flags.IntVar(&o.OverloadConnections, "overload-connections", 1024, "of the generator of -overload")
	flags.DurationVar(&o.Soak, "soak", 0,
		"measure nothing else than whether memory, goroutines, files and connections grow under steady load "+
			"for so long; of sql unless -only says otherwise")
	flags.DurationVar(&o.PowerCut, "power-cut", 0,
		"measure only how many messages txsvc, java and debezium lose when the broker loses this much of its log")
	flags.IntVar(&o.Backlog, "backlog", 500_000,
		"messages that wait when the service starts, for the contenders publish and debezium; "+
			"for -surroundings, the size of a backlog")
	flags.IntVar(&o.Scheduled, "scheduled", 1_000_000,
		"messages that wait for next week, for the contender schedule; a tenth as many are due at once")
	flags.StringVar(&o.Company, "company", "",
		fmt.Sprintf("compare only a small installation with a large one: all, or some of %v; "+
			"-ways takes some of %v, and -txsvc applies", companyParts, companyWays))
	flags.IntVar(&o.Restarts, "restarts", 12,
		"for -company brokers: rounds beside a restarting broker, if these are more than -rounds")
	flags.StringVar(&o.Surroundings, "surroundings", "",
		fmt.Sprintf("compare only -txsvc with -against in hard surroundings: all, patterns such as 'backlog-*', or some of %v",
			allSurroundings(o)))
	o.Incidents.addFlags(flags)
	if err := flags.Parse(args); err != nil {
		return err
	}

	switch {
	case o.SyncFlush && (o.Incidents.names != "" || o.Company != "" || o.Surroundings != ""):
		return errors.New("-sync-flush does not apply to -incidents, -company and -surroundings")
	case o.EqualSafety && (o.SyncFlush || o.Delay > 0):
		return errors.New("-equal-safety needs -network 0, and does not work with -sync-flush")
	case o.SyncStandby && o.Against != "":
		return errors.New("-sync-standby does not work with -against")
	case o.Incidents.report != "":
		return reportIncidents(o)
	case o.Incidents.names != "":
		return measureIncidents(ctx, o)
	case o.Company != "":
		return measureCompany(ctx, o)
	case o.Surroundings != "":
		return measureSurroundings(ctx, o)
	case o.Overload > 0:
		return measureOverload(ctx, o)
	case o.PowerCut > 0:
		return measurePowerCut(ctx, o)
	case o.Soak > 0:
		return measureSoak(ctx, o)
	}

	chosen := splitNames(o.Only)
	if len(chosen) == 0 || slices.Contains(chosen, "schedule") {
		if err := measureSchedule(ctx, o); err != nil {
			return err
		}
	}

	serving := o
	takesNoRequests := func(name string) bool { return isRelay(name) || name == "schedule" }
	serving.Only = strings.Join(slices.DeleteFunc(slices.Clone(chosen), takesNoRequests), ",")
	if len(chosen) == 0 || serving.Only != "" {
		r, err := run(ctx, serving)
		if err != nil {
			return err
		}
		if err := errors.Join(r.write(os.Stdout), r.checkFindings()); err != nil {
			return err
		}
	}

	if len(chosen) == 0 || slices.ContainsFunc(chosen, isRelay) {
		return measurePublish(ctx, o)
	}
	return nil
}

func splitNames(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

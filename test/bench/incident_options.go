package main

import (
	"errors"
	"flag"
	"fmt"
	"path"
	"slices"
	"time"
)

// incidentOptions are the values of the flags for incidents.
type incidentOptions struct {
	names, ways string
	program     string
	dir         string
	report      string
	logLevel    string
	outage      time.Duration
	snapshot    time.Duration
	delay       time.Duration
	watch       time.Duration
	drain       time.Duration
	rate        float64
	verbose     bool
}

func (o *incidentOptions) addFlags(flags *flag.FlagSet) {
	flags.StringVar(&o.names, "incidents", "",
		fmt.Sprintf("measure only how the service catches up after these incidents: all, or some of %v; or of %v",
			allIncidents, snapshotIncidents))
	flags.StringVar(&o.ways, "ways", "all",
		fmt.Sprintf("for -incidents: all, mixed, patterns such as 'ordered-*', or some of %v", allWays()))
	flags.StringVar(&o.program, "txsvc", "",
		"for -incidents: the program to measure; for -surroundings also a commit; default: build it from -root")
	flags.StringVar(&o.dir, "out", "bin/incidents",
		"for -incidents: directory for the service's logs and "+cellsFile+", to which each run appends")
	flags.StringVar(&o.logLevel, "log-level", "warn", "for -incidents: the service's log level")
	flags.DurationVar(&o.outage, "outage", standardOutage, "for -incidents: length of the broker's outage")
	flags.DurationVar(&o.snapshot, "snapshot", 30*time.Minute, "for -incidents: how long a snapshot stays open")
	flags.DurationVar(&o.delay, "delay", 5*time.Millisecond,
		"for -incidents: time that outage-delay adds to each call to the broker")
	flags.DurationVar(&o.watch, "watch", 0,
		"for -incidents: keep sending at least this long after each incident, even if the service has caught up")
	flags.DurationVar(&o.drain, "drain", 40*time.Second,
		"for -incidents: longest wait for the remaining messages after the clients have stopped")
	flags.Float64Var(&o.rate, "rate", 0, "requests per second; default: for -incidents half of the measured capacity, "+
		fmt.Sprintf("for -company %d, for -surroundings %d", companyRate, surroundRate))
	flags.BoolVar(&o.verbose, "v", false, "for -incidents and -report: print each second")
	flags.StringVar(&o.report, "report", "",
		"measure nothing, and print the table of these "+cellsFile+" files; -ways, -incidents and -svg apply")
}

func (o *incidentOptions) validate() error {
	if min(o.outage, o.snapshot, o.delay, o.watch, o.drain) < 0 || o.rate < 0 {
		return errors.New("-outage, -snapshot, -delay, -watch, -drain and -rate must not be negative")
	}
	return nil
}

// chosen returns the ways and incidents that the flags name.
func (o *incidentOptions) chosen() ([]way, []incident, error) {
	ways, waysErr := matching(allWays(), o.ways, mixedWay())
	incidents, incidentsErr := matching(allIncidents, o.names, snapshotIncidents...)

	return ways, incidents, errors.Join(waysErr, incidentsErr)
}

// matching returns the items whose names match the patterns, in the order of
// the patterns. "all" leaves out the extra items.
func matching[T fmt.Stringer](all []T, patterns string, extra ...T) ([]T, error) {
	if patterns == "all" || len(splitNames(patterns)) == 0 {
		return all, nil
	}

	all = slices.Concat(all, extra)

	var chosen []T
	for _, pattern := range splitNames(patterns) {
		found := slices.DeleteFunc(slices.Clone(all), func(item T) bool {
			matches, _ := path.Match(pattern, item.String()) // a malformed pattern matches nothing
			return !matches
		})
		if len(found) == 0 {
			return nil, fmt.Errorf("%q matches none of %v", pattern, all)
		}
		chosen = append(chosen, found...)
	}

	return chosen, nil
}

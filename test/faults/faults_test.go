package faults

import (
	"context"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func details(rounds [][]plannedEvent) (list []string) {
	for _, round := range rounds {
		for _, e := range round {
			list = append(list, e.fault+": "+e.detail+" after "+e.delay.String())
		}
		list = append(list, "check")
	}
	return list
}

// The same options give the same plan, and another seed gives another one. Each
// fault occurs as often as requested.
func TestPlan(t *testing.T) {
	t.Parallel()

	var names []string
	for _, f := range faults {
		names = append(names, f.name)
	}

	first := plan(7, names, 3, time.Minute)
	again := plan(7, names, 3, time.Minute)
	other := plan(8, names, 3, time.Minute)
	if !slices.Equal(details(first), details(again)) {
		t.Errorf("the same seed made two plans:\n%q\n%q", details(first), details(again))
	}
	if slices.Equal(details(first), details(other)) {
		t.Error("two seeds made the same plan")
	}

	count := make(map[string]int)
	for i, round := range first {
		length := time.Duration(0)
		for _, e := range round {
			count[e.fault]++
			length += e.length + e.delay
			mayBeInstant := e.fault == "cut-broker" || e.fault == "cut-database" || e.fault == "network-nameserver"
			if len(e.reserves) == 0 || e.length <= 0 && !mayBeInstant {
				t.Errorf("%s (%s) holds %q for %s, want something for some time",
					e.fault, e.detail, e.reserves, e.length)
			}
		}
		if i < len(first)-1 && length < lanes*time.Minute {
			t.Errorf("round %d has faults for %s, want %d lanes full of a minute", i+1, length, lanes)
		}
	}

	for _, name := range names {
		if count[name] != 3 {
			t.Errorf("%s is planned %d times, want 3", name, count[name])
		}
	}

	// The parameters of a fault do not depend on the other faults.
	alone := plan(7, []string{"replica-kill"}, 3, time.Minute)
	for _, e := range alone[0] {
		isSame := func(p plannedEvent) bool { return p.fault == e.fault && p.detail == e.detail }
		if !slices.ContainsFunc(slices.Concat(first...), isSame) {
			t.Errorf("%s (%s) is not in the larger plan", e.fault, e.detail)
		}
	}
}

// An event waits while another one has reserved a server, replica or link that
// it needs. Other events can overtake it.
func TestSchedule(t *testing.T) {
	t.Parallel()
	on := func(fault string, holds ...string) plannedEvent {
		return plannedEvent{event: event{fault: fault, reserves: holds}}
	}
	s := newSchedule([]plannedEvent{on("1", "a", "b"), on("2", "b"), on("3", "c"), on("4", "a")})

	first, _ := s.take()
	second, _ := s.take()
	if first.fault != "1" || second.fault != "3" {
		t.Errorf("took %s and %s, want 1 and 3", first.fault, second.fault)
	}
	if e, ok := s.take(); ok {
		t.Errorf("took %s, which has to wait", e.fault)
	}

	s.release(first)
	third, _ := s.take()
	fourth, _ := s.take()
	if third.fault != "2" || fourth.fault != "4" || len(s.left) != 0 {
		t.Errorf("took %s and %s, want 2 and 4", third.fault, fourth.fault)
	}
}

func TestOptions(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]Options{
		"unknown fault": {PerFault: 1, Round: time.Second, Faults: []string{"flood"}},
		"none of each":  {Round: time.Second},
		"no time":       {PerFault: 1},
	} {
		if _, err := Run(context.Background(), o); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestOptionsLeaveFaultsOut(t *testing.T) {
	t.Parallel()

	o := Options{PerFault: 1, Round: time.Minute, Without: []string{"power-cut", "election"}}
	if err := o.validate(); err != nil {
		t.Fatal(err)
	}
	if got, want := len(o.Faults), len(faults)-2; got != want || o.needs("power-cut", "election") {
		t.Errorf("got the %d faults %v, want %d, without power-cut and election", got, o.Faults, want)
	}

	for without, want := range map[string]string{
		"powercut":  `no fault has the name "powercut"`,
		"power-cut": "all chosen faults are left out",
	} {
		o := Options{PerFault: 1, Round: time.Minute, Faults: []string{"power-cut"}, Without: []string{without}}
		if err := o.validate(); err == nil || err.Error() != want {
			t.Errorf("without %s: got the error %v, want %q", without, err, want)
		}
	}
}

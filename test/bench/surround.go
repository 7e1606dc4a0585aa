package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// lastRelease is the baseline of -surroundings, unless -against names another one.
const lastRelease = "4891c9f7"

// surroundTimerSlack saves the polling of idle brokers. It is short, because it
// delays the consumer.
const surroundTimerSlack = 5 * time.Millisecond

// version is one of the two programs that -surroundings compares.
type version struct {
	name     string
	service  string
	producer string // the command viaproducer; empty: the source is unknown
}

// survey is a run that compares two versions in hard surroundings.
type survey struct {
	*bench
	baseline, candidate version
	consumers           *consumers.Process
	trials              int // so far
}

func measureSurroundings(ctx context.Context, o options) error {
	chosen, err := matching(allSurroundings(o), o.Surroundings)
	if err != nil {
		return err
	}

	s := &survey{bench: &bench{options: o, logDir: o.Incidents.dir}}
	defer s.close()
	if err := s.start(ctx); err != nil {
		return err
	}

	m := s.machine(ctx)
	m.Commit = s.candidate.name + " beside " + s.baseline.name
	m.Broker = "2 light brokers"
	fmt.Printf("%s\nlogs: %s\n", m, s.logDir)

	var verdicts []*verdict
	for _, place := range chosen {
		verdicts = append(verdicts, s.compare(ctx, place))
		if ctx.Err() != nil {
			break
		}
	}

	return errors.Join(writeVerdicts(os.Stdout, s.baseline.name, s.candidate.name, verdicts), ctx.Err())
}

// start builds both versions, and starts the servers and the consumers' JVM.
func (s *survey) start(ctx context.Context) (err error) {
	if err := s.prepareDirs(); err != nil {
		return err
	}

	s.baseline, err = s.buildVersion(ctx, "baseline", cmp.Or(s.Against, lastRelease))
	if err != nil {
		return err
	}
	s.candidate, err = s.buildVersion(ctx, "candidate", s.Incidents.program)
	if err != nil {
		return err
	}

	if err := s.startCountingStack(ctx, 2, surroundTimerSlack); err != nil {
		return err
	}

	s.consumers, err = consumers.Launch(cmp.Or(s.logDir, s.dir), s.stack.Classpath())
	if err != nil {
		return err
	}
	s.onClose(s.consumers.Kill)

	return nil
}

// buildVersion takes the name of a built program or of a commit. Without a name,
// it builds the working tree.
func (s *survey) buildVersion(ctx context.Context, role, name string) (version, error) {
	if file, err := os.Stat(name); err == nil && file.Mode().IsRegular() {
		logf("%s is a built program, so package producer gets no turn", name)
		path, err := filepath.Abs(name)
		return version{name: filepath.Base(name), service: path}, err
	}

	dir := filepath.Join(s.dir, role)
	v := version{name: name, service: filepath.Join(dir, "txsvc"), producer: filepath.Join(dir, "viaproducer")}

	source := filepath.Join(dir, "source")
	if name == "" {
		source = s.Root
		v.name = firstLine(ctx, "git", "-C", s.Root, "describe", "--always", "--dirty")
	} else if err := rig.Unpack(ctx, s.Root, name, source); err != nil {
		return v, err
	}

	viaProducer, err := filepath.Abs(filepath.Join(s.Root, "test", "bench", "viaproducer", "main.go"))
	if err != nil {
		return v, err
	}

	// With -trimpath, Go's cache also serves a source in a temporary directory.
	logf("building %s", v.name)
	flags := []string{"-race=false", "-trimpath", "-buildvcs=false"}
	return v, errors.Join(
		rig.Build(ctx, source, v.service, "./cmd/txsvc", flags...),
		rig.Build(ctx, source, v.producer, viaProducer, flags...),
	)
}

// compare lets both versions take the turns of one surrounding. They run one after
// the other, so that an overload of one cannot hurt the other. A turn that seems too
// costly is repeated, because a pause of the machine looks the same.
func (s *survey) compare(ctx context.Context, place surrounding) *verdict {
	if s.baseline.producer == "" || s.candidate.producer == "" {
		place.ways = slices.DeleteFunc(slices.Clone(place.ways), func(w surroundWay) bool { return w.usesProducer })
	}

	v := &verdict{surrounding: place.name}
	plans := place.plans()

	for round := 0; round < max(s.Rounds, 1) && len(plans) > 0; round++ {
		var baseline, candidate trialResult
		if round%2 == 0 {
			baseline = s.runTrial(ctx, place, s.baseline, plans)
			candidate = s.runTrial(ctx, place, s.candidate, plans)
		} else {
			candidate = s.runTrial(ctx, place, s.candidate, plans)
			baseline = s.runTrial(ctx, place, s.baseline, plans)
		}

		v.add(baseline, candidate)
		plans = slices.DeleteFunc(plans, func(p turnPlan) bool { return !v.needsRepeat(p.name) })
	}

	return v
}

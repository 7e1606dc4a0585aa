package model

import (
	"flag"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// schedules is the number of schedules in `make test`.
const schedules = 500

var (
	seedFlag  = flag.Uint64("seed", 0, "repeat the schedule of this seed, and print its trace")
	fromFlag  = flag.Uint64("from", 1, "the first seed")
	countFlag = flag.Uint64("count", schedules, "how many schedules are explored")
	extFlag   = flag.Bool("external", false,
		"of these, explore only those in which participants decide: about a quarter")
	pubFlag = flag.Bool("published", false,
		"of these, explore only those in which programs publish in SQL: about a fifth")
	cutFlag = flag.Bool("cuts", false,
		"of these, explore only those in which a broker loses the end of its log: about a fifth")
)

// run explores the schedule of a seed in a new synctest bubble.
func run(t *testing.T, seed uint64, traced bool, m mutant) (r Result) {
	synctest.Test(t, func(*testing.T) { r = explore(seed, traced, m) })
	return r
}

func hasFeature(seed uint64, f feature) bool {
	_, ok := f.in(seed)
	return ok
}

// isSelected reports whether the schedule of a seed has all features that the
// flags ask for.
func isSelected(seed uint64) bool {
	switch {
	case *extFlag && !hasFeature(seed, external):
		return false
	case *pubFlag && !hasFeature(seed, published):
		return false
	default:
		return !*cutFlag || hasFeature(seed, powerCuts)
	}
}

func TestPromises(t *testing.T) {
	if *seedFlag != 0 {
		repeat(t, *seedFlag)
		return
	}

	exploreSeeds(t, *fromFlag, *countFlag)
}

// exploreSeeds checks the promises in count schedules, beginning with the seed from.
func exploreSeeds(t *testing.T, from, count uint64) {
	start := time.Now()
	busy := cpuTime()
	var next, explored, committed, took atomic.Int64
	next.Store(int64(from) - 1)

	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for seed := uint64(next.Add(1)); seed < from+count && !t.Failed(); seed = uint64(next.Add(1)) {
				if !isSelected(seed) {
					continue
				}

				r := run(t, seed, false, nil)
				explored.Add(1)
				committed.Add(int64(r.Committed))
				took.Add(int64(r.Took))
				if len(r.Violations) > 0 {
					t.Errorf("seed %d: %s\nrepeat it: go test ./test/model -run 'TestPromises$' -v -seed %d",
						seed, strings.Join(r.Violations, "\n"), seed)
				}
			}
		})
	}
	workers.Wait()

	n := float64(explored.Load())
	t.Logf("%d schedules, %.0f/s (%.0f for each second of a core), "+
		"%.1f transactions and %.1f s of the model's time each",
		explored.Load(), n/time.Since(start).Seconds(), n/(cpuTime()-busy).Seconds(),
		float64(committed.Load())/n, time.Duration(took.Load()).Seconds()/n)
}

// repeat prints the trace of a seed. It tries up to 20 times to get a broken
// promise, because a few seeds do not repeat exactly; see
// TestSeedRepeatsItsSchedule.
func repeat(t *testing.T, seed uint64) {
	var r Result
	for try := 0; try < 20 && len(r.Violations) == 0; try++ {
		r = run(t, seed, true, nil)
	}

	t.Logf("seed %d:\n%s", seed, strings.Join(r.Trace, "\n"))
	for _, v := range r.Violations {
		t.Error(v)
	}
}

// TestSeedRepeatsItsSchedule: running a seed again shows the same schedule, so
// that a failure can be studied. A few seeds differ at times: if several events
// are ready for one select of the service, Go chooses one at random.
func TestSeedRepeatsItsSchedule(t *testing.T) {
	const (
		seeds        = 50
		maxDiffering = 10
	)

	differ := 0
	for seed := uint64(1); seed <= seeds; seed++ {
		first := run(t, seed, true, nil).Trace
		second := run(t, seed, true, nil).Trace
		slices.Sort(first) // sorted by time, because events of the same moment may be traced in any order
		slices.Sort(second)
		if diff := cmp.Diff(first, second); diff != "" {
			t.Logf("seed %d: the traces differ: %s", seed, diff)
			differ++
		}
	}

	if differ > maxDiffering {
		t.Errorf("%d of %d seeds give another schedule the second time", differ, seeds)
	}
}

// cpuTime returns the CPU time that this process has used.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

package budget

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// However many jobs run, they use a tenth of the time together, in equal shares.
func TestJobsShareATenthOfTheTime(t *testing.T) {
	const period = 1000 * time.Second

	for _, runTimes := range []map[Job]time.Duration{
		{"poll": 10 * time.Millisecond},
		{"poll": 10 * time.Millisecond, "count": 100 * time.Millisecond, "vacuum": time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b Time
			var jobs sync.WaitGroup
			want := period / time.Duration(10*len(runTimes))

			for job, runTime := range runTimes {
				jobs.Go(func() {
					var got time.Duration
					for began := time.Now(); time.Since(began) < period; got += runTime {
						time.Sleep(runTime)
						time.Sleep(b.Charge(job, runTime))
					}

					if got < want*9/10 || got > want*11/10 {
						t.Errorf("%s, one of %d jobs: got %s, want about %s", job, len(runTimes), got, want)
					}
				})
			}
			jobs.Wait()
		})
	}
}

// A job that runs for each topic separately takes no more than one that runs once.
func TestTopicsShareTheTimeOfTheirJob(t *testing.T) {
	const (
		period  = 1000 * time.Second
		runTime = 10 * time.Millisecond
		want    = period / 10
	)

	for _, topics := range []int{1, 3, 30} {
		synctest.Test(t, func(t *testing.T) {
			var b Time
			var runs atomic.Int64
			var all sync.WaitGroup

			for i := range topics {
				all.Go(func() {
					for began := time.Now(); time.Since(began) < period; runs.Add(1) {
						time.Sleep(runTime)
						time.Sleep(b.Charge("retry", runTime, strconv.Itoa(i)))
					}
				})
			}
			all.Wait()

			if got := time.Duration(runs.Load()) * runTime; got < want*9/10 || got > want*11/10 {
				t.Errorf("%d topics: got %s, want about %s", topics, got, want)
			}
		})
	}
}

// A caller may wait less than its throttle. That leaves no debt for later runs.
func TestShortenedThrottlesDoNotAddUp(t *testing.T) {
	var b Time
	for range 100 {
		b.Charge("poll", time.Second)
	}

	if got, want := b.Charge("poll", time.Millisecond), 9*time.Millisecond; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

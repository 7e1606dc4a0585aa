package budget

import (
	"sync"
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

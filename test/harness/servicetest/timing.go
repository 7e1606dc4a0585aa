package servicetest

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// publishedInterval saves CPU time. Each new replica looks for published
// messages in its first 10 s, and most tests publish none.
const publishedInterval = 100 * time.Millisecond

func patientTiming() txn.Timing {
	timing := patient.Timing()
	timing.PublishedPollInterval = publishedInterval
	return timing
}

// UseDeadlines gives the service the product's timeouts, for a test that waits
// for them, as with a paused server. Only the three shortest are longer.
func (e *Env) UseDeadlines() *Env {
	e.Timing = txn.DefaultTiming()
	e.Timing.PublishedPollInterval = publishedInterval
	e.Timing.KeyHeadTimeout = 2 * time.Second
	e.Timing.RefreshTimeout = 2 * time.Second
	e.Timing.FallbackAfter = 2 * time.Second
	e.Timing.PaceMargin = 2 * time.Second
	return e
}

// ShortenLease is for tests that kill the service and leave the broker alone.
// A dead process's rows then wait 6 s instead of 12.
func (e *Env) ShortenLease() {
	e.Timing = patient.WithLease(e.Timing, 1500*time.Millisecond, 800*time.Millisecond)
}

// TimingVariable returns the environment variable that gives the program those
// durations that are set.
func TimingVariable(timing txn.Timing) string {
	var changes []string
	for field, value := range reflect.ValueOf(timing).Fields() {
		if d, ok := value.Interface().(time.Duration); ok && d > 0 {
			changes = append(changes, fmt.Sprint(field.Name, "=", d))
		}
	}
	return "TXSVC_TEST_TIMING=" + strings.Join(changes, ",")
}

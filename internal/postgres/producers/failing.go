package producers

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
)

const (
	// failingFor is how long writes of the watermark may fail before a warning is logged. A database restart takes less.
	failingFor = 5 * time.Second
	warnEvery  = time.Minute
)

// failing logs when writes of the watermark have failed for failingFor, and when they succeed again.
type failing struct {
	log      *slog.Logger
	since    time.Time // the first failure after the last success; zero: the last flush succeeded
	warnings rate.Sometimes
	told     bool // there was a warning about the present failures
}

// note records the result of a flush, and logs a warning or the recovery if one is due.
func (f *failing) note(ctx context.Context, err error) {
	now := time.Now()
	if err == nil {
		if f.told {
			f.log.InfoContext(ctx, "the watermark is written again", "after", now.Sub(f.since))
		}
		f.since, f.told = time.Time{}, false
		return
	}
	if f.since.IsZero() {
		f.since = now
	}
	f.log.DebugContext(ctx, "writing the watermark; it is tried again, and rows are not tracked meanwhile", "error", err)
	if now.Sub(f.since) >= failingFor && !f.told {
		f.warnings.Do(func() {
			f.told = true
			f.log.WarnContext(ctx, "the watermark cannot be written, and is tried again all the time; meanwhile rows are not tracked, and other processes call messages of this one pending that are visible",
				"since", f.since, "error", err)
		})
	}
}

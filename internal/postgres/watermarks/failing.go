package watermarks

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
)

const (
	// warnAfter is how long writes of the watermark may fail before a warning
	// is logged. A database restart takes less.
	warnAfter    = 5 * time.Second
	warnInterval = time.Minute
)

// failureLog logs when writes of the watermark have failed for warnAfter, and
// when they succeed again.
type failureLog struct {
	log      *slog.Logger
	since    time.Time // the first failure after the last success; zero: the last flush succeeded
	warnings rate.Sometimes
	warned   bool // there was a warning about the present failures
}

// record keeps the result of a flush, and logs a warning or the recovery if one
// is due.
func (f *failureLog) record(ctx context.Context, err error) {
	now := time.Now()
	if err == nil {
		if f.warned {
			f.log.InfoContext(ctx, "deliveries are recorded again", "after", now.Sub(f.since))
		}
		f.since = time.Time{}
		f.warned = false
		return
	}

	if f.since.IsZero() {
		f.since = now
	}
	f.log.DebugContext(ctx, "failed to write the watermark; retrying, and rows are not tracked meanwhile",
		"error", err)

	if now.Sub(f.since) >= warnAfter && !f.warned {
		f.warnings.Do(func() {
			f.warned = true
			f.log.WarnContext(ctx, "deliveries cannot be recorded in the database; until a retry succeeds, "+
				"other replicas report this replica's visible messages as pending",
				"since", f.since, "error", err)
		})
	}
}

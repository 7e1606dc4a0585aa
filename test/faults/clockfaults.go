package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

var clockFaults = []fault{
	{
		name:   "database-clock",
		about:  "the database's clock is 30 or 200 s ahead from a restart on, and jumps back under load",
		proves: true,
		heavy:  true,
		draw:   databaseClock,
	},
}

// databaseClock restarts PostgreSQL with a clock that is ahead, using
// libfaketime. Later it sets the clock back while the server runs.
func databaseClock(r *rand.Rand) event {
	ahead := time.Duration(oneOf(r, 30, 200, 200)) * time.Second
	held := between(r, 4*time.Second, 12*time.Second)

	return event{
		detail:   fmt.Sprintf("ahead by %s for %s", ahead, held),
		reserves: []string{partDatabase},
		length:   held + 8*time.Second,
		run: func(ctx context.Context, w *world) (proof string, err error) {
			library, err := findFakeTime()
			if err != nil {
				return "", err
			}

			// The file is in the temporary directory, so that the server's user
			// can read it.
			offset := filepath.Join(os.TempDir(), fmt.Sprintf("txsvc-faults-clock-%d", os.Getpid()))
			defer os.Remove(offset)
			if err := setClock(offset, ahead); err != nil {
				return "", err
			}

			env := []string{
				"LD_PRELOAD=" + library, "FAKETIME_TIMESTAMP_FILE=" + offset, "FAKETIME_NO_CACHE=1",
				"FAKETIME_DONT_FAKE_MONOTONIC=1", "DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0",
			}
			if err := w.restartDatabase(ctx, env); err != nil {
				return "", err
			}
			pause.For(ctx, held)

			before, err := w.databaseAhead(ctx)
			err = errors.Join(err, setClock(offset, 0))
			after, afterErr := w.databaseAhead(ctx)
			err = errors.Join(err, afterErr)
			if err == nil && before > ahead-time.Second && after < time.Second {
				proof = fmt.Sprintf("it was ahead by %s, and then by %s",
					before.Round(time.Second), after.Round(time.Second))
			}

			pause.For(ctx, held) // the server continues after its clock was set back
			return proof, errors.Join(err, w.restartDatabase(ctx, nil))
		},
	}
}

// setClock writes the clock offset to the file that libfaketime reads. It
// replaces the file atomically, because PostgreSQL's processes read it each
// time they need the clock.
func setClock(path string, ahead time.Duration) error {
	text := fmt.Appendf(nil, "+%d\n", int(ahead.Seconds()))
	if err := os.WriteFile(path+".new", text, 0o644); err != nil { //nolint:gosec // the server's user reads it
		return err
	}
	return os.Rename(path+".new", path)
}

// restartDatabase stops the server like a crash, and starts it with other
// variables in its environment.
func (w *world) restartDatabase(ctx context.Context, env []string) error {
	if err := w.primary.StopImmediate(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	w.primary.SetEnv(env)
	return rig.Start(w.primary.Process)
}

// databaseAhead returns how far the database's clock is ahead of this process's
// clock.
func (w *world) databaseAhead(ctx context.Context) (ahead time.Duration, err error) {
	err = retry(context.WithoutCancel(ctx), 10*time.Second, func() error {
		var now time.Time
		err := w.db.QueryRow(ctx, `SELECT clock_timestamp()`).Scan(&now)
		ahead = time.Until(now)
		return err
	})
	return ahead, err
}

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// standbyFaults begin with a new standby, which is a copy of the primary. Each
// COMMIT then waits for the standby.
var standbyFaults = []fault{
	{
		name:   "standby-lost",
		about:  "the synchronous standby is away for a while, and sessions that wait for it are cancelled",
		proves: true,
		draw:   standbyLost,
	},
	{
		name:   "standby-promoted",
		about:  "the same, and then the server dies and the standby takes over",
		proves: true,
		draw:   standbyPromoted,
	},
}

func standbyLost(r *rand.Rand) event     { return loseStandby(r, false) }
func standbyPromoted(r *rand.Rand) event { return loseStandby(r, true) }

func loseStandby(r *rand.Rand, promoted bool) event {
	away := between(r, time.Second, 10*time.Second)
	stopped := r.IntN(2) == 0
	cancelled := r.IntN(2) == 0

	detail := fmt.Sprintf("away for %s", away)
	if stopped {
		detail = fmt.Sprintf("stands still for %s", away)
	}
	if cancelled {
		detail += ", COMMITs cancelled"
	}
	holds := append(eachLink(linkDatabase), partDatabase)

	return event{
		detail: detail, reserves: holds, length: away + 5*time.Second,
		run: func(ctx context.Context, w *world) (proof string, err error) {
			detached := context.WithoutCancel(ctx)
			if err := w.addStandby(detached); err != nil {
				return "", err
			}

			pause.For(ctx, time.Second)
			if stopped {
				w.standby.Pause()
			} else {
				w.standby.Kill()
			}
			proof, err = w.waitUnconfirmed(ctx, away, cancelled)

			switch {
			case promoted:
				return proof, errors.Join(err, w.failOver(detached))
			case stopped:
				w.standby.Resume()
			default:
				err = errors.Join(err, rig.Start(w.standby.Process))
			}
			return proof, errors.Join(err, w.removeStandby(detached))
		},
	}
}

func (w *world) addStandby(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rig.RestartTimeout)
	defer cancel()

	if err := w.standby.Follow(ctx, w.primary); err != nil {
		return fmt.Errorf("following: %w", err)
	}
	if err := w.primary.WaitForStandby(ctx, true); err != nil {
		return err
	}

	return retry(ctx, rig.RestartTimeout, func() error {
		n := 0
		err := w.db.QueryRow(ctx, `SELECT count(*) FROM pg_stat_replication
			WHERE application_name = $1 AND sync_state = 'sync'`, rig.StandbyName).Scan(&n)
		if err == nil && n == 0 {
			err = errors.New("the standby is not synchronous")
		}
		return err
	})
}

// waitUnconfirmed counts the COMMITs that wait for the standby, for the
// duration away, and until it has seen one. If cancelled is true, it cancels some
// of them, so that other sessions see rows that no standby has.
func (w *world) waitUnconfirmed(ctx context.Context, away time.Duration, cancelled bool) (proof string, err error) {
	statement := `SELECT count(*), 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
	if cancelled {
		statement = `SELECT count(*), count(*) FILTER (WHERE pg_cancel_backend(pid))
			FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND random() < 0.3`
	}

	maxWaiting := 0
	ended := 0
	until := time.Now().Add(away)
	giveUp := until.Add(holdTimeout)
	for (time.Now().Before(until) || maxWaiting == 0 && time.Now().Before(giveUp)) && ctx.Err() == nil {
		waiting := 0
		struck := 0
		if err := w.db.QueryRow(ctx, statement).Scan(&waiting, &struck); err != nil && ctx.Err() == nil {
			return "", fmt.Errorf("counting sessions that wait: %w", err)
		}
		maxWaiting = max(maxWaiting, waiting)
		ended += struck

		pause.For(ctx, 200*time.Millisecond)
	}

	if maxWaiting == 0 {
		return "", nil
	}
	return fmt.Sprintf("%s waited, %d cancelled", plural(maxWaiting, "COMMITs"), ended), nil
}

// failOver acts like a cluster manager, which makes sure that the old primary
// is dead before the standby takes over. It also kills the standby first,
// because a paused standby would still find everything that it has missed in
// its socket.
func (w *world) failOver(ctx context.Context) error {
	w.primary.Kill()
	w.standby.Kill()
	if err := rig.Start(w.standby.Process); err != nil {
		return err
	}
	if err := w.standby.Promote(ctx); err != nil {
		return err
	}

	w.primary, w.standby = w.standby, w.primary
	for _, l := range w.links(linkDatabase, allReplicas...) {
		l.Retarget(net.JoinHostPort("127.0.0.1", strconv.Itoa(w.primary.Port())))
	}
	return nil
}

func (w *world) removeStandby(ctx context.Context) error {
	if err := w.primary.WaitForStandby(ctx, false); err != nil {
		return err
	}
	w.standby.Kill()
	return nil
}

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/util/pause"
)

var replicaFaults = []fault{
	{name: "replica-kill", about: "SIGKILL of a replica, and its restart", draw: replicaKill},
	{name: "replica-pause", about: "SIGSTOP and SIGCONT of a replica, 1 to 30 s", draw: replicaPause},
	{
		name:   "die-half-sent",
		about:  "SIGKILL with half messages stored and no local transaction begun",
		proves: true,
		draw:   dieAt("half-sent", Producer),
	},
	{
		name:   "die-local",
		about:  "SIGKILL within local transactions",
		proves: true,
		draw:   dieAt("local", Producer, Proxied),
	},
	{
		name:   "die-committed",
		about:  "SIGKILL after COMMITs, before END_TRANSACTION",
		proves: true,
		draw:   dieAt("committed", Producer, Proxied),
	},
	{
		name:   "die-end-sent",
		about:  "SIGKILL with END_TRANSACTIONs written, unanswered",
		proves: true,
		draw:   dieAt("end-sent", Producer),
	},
	{
		name:   "die-end-answered",
		about:  "SIGKILL with END_TRANSACTIONs answered, before the answers to the clients",
		proves: true,
		draw:   dieAt("end-answered", Producer),
	},
	{name: "rolling-restart", about: "SIGTERM and restart of one replica after the other", draw: rollingRestart},
}

// victims returns the i-th replica and the processes beside the replicas, at a
// moment when the shop has a message under way.
func (w *world) victims(ctx context.Context, i int) []*replica {
	w.tallies[Producer].awaitUnderWay(ctx)
	return append(w.sideProcesses(), w.replicas[i])
}

func replicaKill(r *rand.Rand) event {
	i := r.IntN(replicaCount)
	down := between(r, 0, 4*time.Second)

	return event{
		detail:   fmt.Sprintf("replica-%d, down for %s", i, down),
		reserves: []string{partReplica(i), partBeside},
		length:   down + time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			victims := w.victims(ctx, i)
			each(victims, (*replica).kill)
			hold(ctx, down)
			return "", startAll(ctx, victims)
		},
	}
}

func replicaPause(r *rand.Rand) event {
	i := r.IntN(replicaCount)
	held := oneOf(r, 1, 2, 3, 5, 8, 9, 10, 15, 30)
	stopped := time.Duration(held) * time.Second

	return event{
		detail:   fmt.Sprintf("replica-%d, %s", i, stopped),
		reserves: []string{partReplica(i), partBeside},
		length:   stopped,
		run: func(ctx context.Context, w *world) (string, error) {
			victims := w.victims(ctx, i)
			each(victims, func(r *replica) { r.signal(syscall.SIGSTOP) })
			hold(ctx, stopped)
			each(victims, func(r *replica) { r.signal(syscall.SIGCONT) })
			return "", nil
		},
	}
}

// failpointTimeout is how long the fault waits for a process to reach its failpoint.
// Other faults may keep all requests from the process.
const failpointTimeout = 20 * time.Second

// dieAt restarts a replica with a failpoint, so that it dies when count
// transactions have reached the point. Then it starts the replica again. It
// does the same to the processes beside the replicas whose ways are given.
func dieAt(point string, beside ...Way) func(r *rand.Rand) event {
	return func(r *rand.Rand) event {
		i := r.IntN(replicaCount)
		count := 1 + r.IntN(8)
		holds := []string{partReplica(i)}
		if len(beside) > 0 {
			holds = append(holds, partBeside)
		}

		return event{
			detail: fmt.Sprintf("replica-%d at %s@%d", i, point, count), reserves: holds, length: 5 * time.Second,
			run: func(ctx context.Context, w *world) (string, error) {
				victims := []*replica{w.replicas[i]}
				for _, way := range beside {
					victims = append(victims, map[Way]*replica{Producer: w.shop, Proxied: w.proxied}[way])
				}

				var dying errgroup.Group
				var missed atomic.Bool
				for _, r := range victims {
					dying.Go(func() error {
						died, err := r.dieAt(ctx, fmt.Sprintf("%s@%d", point, count))
						missed.CompareAndSwap(false, !died)
						return err
					})
				}

				if err := dying.Wait(); err != nil || missed.Load() {
					return "", err
				}
				return "died there", nil
			},
		}
	}
}

// dieAt restarts the process with the failpoint, waits for its death, and
// starts it again. It reports whether the process has died at the failpoint.
func (r *replica) dieAt(ctx context.Context, failpoint string) (died bool, err error) {
	detached := context.WithoutCancel(ctx)
	r.kill()
	if err := r.start(detached, "TXSVC_FAILPOINT="+failpoint); err != nil {
		return false, err
	}

	select {
	case <-r.ended():
		died = r.process.State().ExitCode() == -1 // by a signal, and not by a panic or a data race
	case <-ctx.Done():
	case <-time.After(failpointTimeout):
	}

	r.kill()
	return died, r.start(detached)
}

func rollingRestart(r *rand.Rand) event {
	gap := between(r, 0, time.Second)

	return event{
		detail:   fmt.Sprintf("%s between", gap),
		reserves: append(eachReplica(partReplica), partBeside),
		length:   8 * time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			var rolling errgroup.Group
			for _, list := range [][]*replica{w.replicas, w.sideProcesses()} {
				rolling.Go(func() error {
					for _, r := range list {
						if err := w.restart(ctx, r); err != nil {
							return err
						}
						pause.For(ctx, gap)
					}
					return nil
				})
			}
			return "", rolling.Wait()
		},
	}
}

// restart ends a process with SIGTERM, and starts it again.
func (w *world) restart(ctx context.Context, r *replica, extra ...string) error {
	if err := r.stop(); err != nil {
		w.log.WarnContext(ctx, "failed to stop a process gracefully", "error", err)
	}
	return r.start(context.WithoutCancel(ctx), extra...)
}

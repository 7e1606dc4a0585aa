package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	lowestPriority = 19 // as a nice value
	// priorityInterval is how often Linux lets a user change the priority of a session.
	priorityInterval = 110 * time.Millisecond
)

// onSpareCores calls do, and meanwhile leaves the broker only the CPU time that nobody
// else wants. A starting broker would take both cores from the service. In production,
// it has a machine of its own.
func onSpareCores(ctx context.Context, broker *devstack.Process, do func() error) error {
	lowering, cancel := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() {
		// This fails while the broker is down. The last call reports a lasting cause.
		pause.Every(lowering, priorityInterval, nil, func(context.Context) { _ = setPriority(broker, lowestPriority) })
	})

	err := do()
	cancel()
	loop.Wait()

	pause.For(ctx, priorityInterval)
	if failure := setPriority(broker, 0); failure != nil {
		logf("failed to set the broker's priority; its start has competed with the service: %v", failure)
	}

	return err
}

// setPriority sets the nice value of a server's session. Linux shares the cores among
// sessions first, so the value of a process would have no effect; see sched(7).
func setPriority(server *devstack.Process, nice int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", server.PID()), []byte(strconv.Itoa(nice)), 0o600)
}

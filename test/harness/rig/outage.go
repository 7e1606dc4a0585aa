package rig

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// RestartTimeout is how long a server may take to start, stop or elect a leader.
// It allows for a busy machine on which the name server is down, too.
const RestartTimeout = 6 * time.Minute

// Start starts a server again. It ignores interrupts, because the check after a
// fault needs all servers.
func Start(server *devstack.Process) error {
	ctx, cancel := context.WithTimeout(context.Background(), RestartTimeout)
	defer cancel()
	return server.Start(ctx)
}

// Freeze stops a server with SIGSTOP until meanwhile returns.
func Freeze(server *devstack.Process, meanwhile func()) {
	server.Pause()
	defer server.Resume()

	meanwhile()
}

package sessions

import (
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Durations that affect neither safety nor the time of a request. All others
// are in txn.Timing.
const (
	// closeTimeout bounds the time to close a connection.
	closeTimeout = time.Second

	// maxConnIdle is short, because the application shares the server's connections.
	// It is also the interval at which the pool looks for idle connections. Each look
	// reverses their order, so with a shorter interval they would all stay in use.
	maxConnIdle = 10 * time.Second
	// maxRestingWait is how long a pool at rest lets a statement wait for one of its
	// connections, before it opens another.
	maxRestingWait = 50 * time.Millisecond
	// maxSurplusWait is that time while several connections are idle. They are closed
	// only if no statement takes them.
	maxSurplusWait = 10 * time.Millisecond
	// maxGrowthWait is how long a statement waits for a connection while the pool is
	// opening one for another statement, or while that one warms up.
	maxGrowthWait = 250 * time.Millisecond
	// maxLoginWait is that time while the server leaves maxLogins unanswered.
	maxLoginWait = 2 * time.Second
	// maxTurnTime is enough to take an idle connection. The next statement does not
	// wait for a ping of that connection.
	maxTurnTime = 2 * time.Millisecond

	maxConnLife       = time.Hour
	maxConnLifeJitter = 10 * time.Minute

	// minResetInterval is the shortest time between two resets of the pool. Without
	// it, a kind whose SQL makes its own transactions read-only would cause a
	// reset with every request.
	minResetInterval = 500 * time.Millisecond
	// refusalTTL is how long the refusal of a read-only server is repeated
	// without asking the server again.
	refusalTTL = 250 * time.Millisecond

	// serverFullTTL is how long the server counts as full after it has refused a
	// connection for being one too many.
	serverFullTTL = 5 * time.Second
	// yieldInterval is how often a pool leaves one of its connections to others
	// while the server is full.
	yieldInterval = 2 * time.Second
	// emptyPoolTimeout is how long a pool without any connection waits for a full
	// server. It is longer than yieldInterval.
	emptyPoolTimeout = 3 * time.Second
)

// serverFullBackoff is the pause between two looks for a free connection while the
// server is full.
var serverFullBackoff = pause.Backoff{First: time.Millisecond, Max: 16 * time.Millisecond}

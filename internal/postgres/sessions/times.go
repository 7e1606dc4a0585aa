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

	maxConnIdle = 5 * time.Minute
	maxConnLife = time.Hour
	// connLifePerJitter spreads the ends of connections over a sixth of their life.
	connLifePerJitter = 6

	// minResetInterval is the shortest time between two resets of the pool. Without
	// it, a kind whose SQL makes its own transactions read-only would cause a
	// reset with every request.
	minResetInterval = 500 * time.Millisecond
	// refusalTTL is how long the refusal of a login is repeated without asking the
	// server again.
	refusalTTL = 250 * time.Millisecond

	// lendingPatience is how long a Replacement waits for one more session of a pooler,
	// besides the time of a login. The pooler's other clients may have to wait as long.
	lendingPatience = 100 * time.Millisecond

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

// waitBackoff is the pause between two looks for a free connection while the server
// is full, or for the result of another caller's login.
var waitBackoff = pause.Backoff{First: time.Millisecond, Max: 16 * time.Millisecond}

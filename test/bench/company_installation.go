package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/test/harness/rig"
)

// installation is a service with its own database and topics, and its clients.
type installation struct {
	size
	company     *company
	databaseURL string
	pool        *pgxpool.Pool // of the clients that publish in SQL
	transport   *http.Transport
	requests    int                 // sent so far
	offsets     map[rig.Queue]int64 // where reading continues

	mu      sync.Mutex
	serving []*process
}

// withInstallation calls do while an installation runs.
func (c *company) withInstallation(ctx context.Context, s size, do func(*installation) error) (err error) {
	in := &installation{
		size:      s,
		company:   c,
		transport: &http.Transport{MaxIdleConnsPerHost: maxClientConnections},
		offsets:   make(map[rig.Queue]int64),
	}
	defer in.transport.CloseIdleConnections()

	in.databaseURL, err = c.deploy(ctx, s.name, s.config())
	if err != nil {
		return err
	}
	in.pool, err = pgxpool.New(ctx, in.databaseURL+"&pool_max_conns=16")
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer in.pool.Close()

	defer func() { stopEach(in.takeReplicas(0)) }()
	began := time.Now()
	if err := in.addReplicas(ctx, s.replicas); err != nil {
		return err
	}
	logf("%s: %d replicas are ready after %.0f s", s.name, s.replicas, time.Since(began).Seconds())

	if err := do(in); err != nil {
		return fmt.Errorf("%s installation: %w", s.name, err)
	}
	return nil
}

// addReplicas starts replicas at the same time. Each gets requests when it is ready.
func (in *installation) addReplicas(ctx context.Context, n int) error {
	c := in.company

	var starts errgroup.Group
	for range n {
		starts.Go(func() error {
			p, err := c.startReplica(ctx, in.name, in.databaseURL, c.nameserver)
			if err != nil {
				return err
			}

			in.mu.Lock()
			defer in.mu.Unlock()
			in.serving = append(in.serving, p)
			return nil
		})
	}

	return starts.Wait()
}

// takeReplicas gives the oldest replicas no further requests, and returns them. The
// given number of replicas stays.
func (in *installation) takeReplicas(keep int) []*process {
	in.mu.Lock()
	defer in.mu.Unlock()

	n := len(in.serving) - keep
	taken := slices.Clone(in.serving[:n])
	in.serving = in.serving[n:]

	return taken
}

func stopEach(replicas []*process) {
	var stops sync.WaitGroup
	for _, p := range replicas {
		stops.Go(p.stop)
	}
	stops.Wait()
}

func (in *installation) running() []*process {
	in.mu.Lock()
	defer in.mu.Unlock()

	return slices.Clone(in.serving)
}

// address returns the replica for the n-th request, or an address without a server.
func (in *installation) address(n int) string {
	replicas := in.running()
	if len(replicas) == 0 {
		return "127.0.0.1:0"
	}

	return replicas[n%len(replicas)].Address
}

// Package devstack runs a real PostgreSQL and a real RocketMQ (one name server,
// one or more brokers) as child processes, for `txsvc dev` and for tests.
//
// Maven downloads both into a cache directory, so only the first start needs
// Maven and the network. RocketMQ needs Java 25 or newer.
//
// # Directories
//
// Options.Dir has everything that belongs to one stack: the database cluster,
// the brokers' stores, logs, the chosen ports and the database password. Each
// running stack needs its own directory.
//
// PostgreSQL refuses to run as root. So root runs it as an unprivileged user
// (nobody, unless Options.PostgresUser names another), which owns the cluster.
// If that user cannot reach Dir, for example below /root, the cluster is in a
// directory under /var/lib/txsvc, and Dir/postgres is a symbolic link to it.
// When Dir is gone, the next start of any stack removes that directory.
//
// # No orphans
//
// Every child has a watchdog: a small shell process that reads from a pipe. Only
// this process has the other end of the pipe. When this process ends, even by
// SIGKILL, the pipe closes. The watchdog then ends the child, first by an orderly
// signal and later by SIGKILL. A child starts only after its watchdog is ready.
// Children run in sessions of their own, so that Ctrl-C in a terminal reaches
// only this process.
package devstack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// Stack is a running PostgreSQL and RocketMQ. Its methods may be called
// concurrently.
type Stack struct {
	opts     Options
	dir      *stateDir
	install  *installation
	ports    ports
	password string
	owner    *owner // runs PostgreSQL
	postgres *Process
	namesrv  *Process
	brokers  []*Process
	slaves   []*Process
	proxy    *Process   // nil until it starts
	others   []*Process // see Add
}

// Start starts a stack and returns when it is ready: PostgreSQL answers a
// query, and every broker is registered in the name server. After an error,
// nothing is running. ctx limits only the start, and does not end the stack
// later.
func Start(ctx context.Context, o Options) (*Stack, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("devstack: %w", err)
	}

	s, err := start(ctx, o)
	if err != nil {
		return nil, fmt.Errorf("devstack: %w", err)
	}
	return s, nil
}

func start(ctx context.Context, o Options) (*Stack, error) {
	owner, err := clusterOwner(o.PostgresUser)
	if err != nil {
		return nil, err
	}

	java, version, err := findJava(ctx)
	if err != nil {
		return nil, err
	}
	inst, err := install(ctx, o, java, version, owner)
	if err != nil {
		return nil, err
	}

	dir, err := openStateDir(ctx, o.Dir, o.Progress)
	if err != nil {
		return nil, err
	}

	s := &Stack{opts: o, dir: dir, install: inst, owner: owner}
	if err := s.run(ctx); err != nil {
		dir.close()
		return nil, err
	}
	return s, nil
}

// run starts the processes. If another program has taken one of the chosen
// ports in the meantime, it starts them again with other ports.
func (s *Stack) run(ctx context.Context) (err error) {
	var c *cluster
	if !s.opts.BrokersOnly {
		c, err = prepareCluster(ctx, s, s.owner)
		if err != nil {
			return err
		}
	}

	for attempt := 1; ; attempt++ {
		s.ports, err = s.dir.choosePorts(s.opts)
		if err != nil {
			return err
		}
		s.defineProcesses(c)

		err = s.startAll(ctx)
		if err == nil && s.opts.Proxy {
			err = s.startProxy(ctx)
		}
		if err == nil {
			return s.dir.savePorts(s.ports)
		}

		s.killAll()
		if attempt == 3 || !errors.Is(err, errPortTaken) || ctx.Err() != nil {
			return err
		}
		s.opts.Progress("another process took a chosen port; choosing other ports")
	}
}

func (s *Stack) defineProcesses(c *cluster) {
	if c != nil {
		s.postgres = s.newProcess(s.PostgresSpec(c.data, s.ports.Postgres))
	}

	s.namesrv = nil
	s.brokers = nil
	s.slaves = nil
	s.proxy = nil
	if s.opts.DatabaseOnly {
		return
	}

	s.namesrv = s.newProcess(namesrvSpec(s))
	for i := range s.opts.Brokers {
		s.brokers = append(s.brokers, s.newProcess(brokerSpec(s, i, nil)))
		if s.opts.Slaves {
			s.slaves = append(s.slaves, s.newProcess(slaveSpec(s, i)))
		}
	}
}

func (s *Stack) startAll(ctx context.Context) error {
	began := time.Now()
	warnOfFullDisk(s.opts)
	s.opts.Progress("starting PostgreSQL " + s.opts.PostgresVersion + " and RocketMQ " + s.opts.RocketMQVersion)

	group, ctx := errgroup.WithContext(ctx)
	for _, p := range s.processes() {
		group.Go(func() error { return p.Start(ctx) })
	}
	if err := group.Wait(); err != nil {
		return err
	}

	s.opts.Progress(fmt.Sprintf("PostgreSQL on 127.0.0.1:%d and RocketMQ on 127.0.0.1:%d are ready after %.1f s",
		s.ports.Postgres, s.ports.Namesrv, time.Since(began).Seconds()))
	return nil
}

func (s *Stack) processes() []*Process {
	return withoutNil(slices.Concat([]*Process{s.postgres, s.namesrv, s.proxy}, s.brokers, s.slaves, s.others))
}

// withoutNil leaves out the processes that the options have turned off.
func withoutNil(all []*Process) []*Process {
	return slices.DeleteFunc(all, func(p *Process) bool { return p == nil })
}

func (s *Stack) killAll() {
	for _, p := range s.processes() {
		p.Kill()
	}
}

// Stop shuts the stack down gracefully: PostgreSQL writes a checkpoint, and the
// brokers close their stores, which takes about 12 s. When ctx ends earlier,
// Stop kills the remaining processes. That loses the consumer offsets of the
// last 5 s, but no message and no committed row. The data stays in Dir.
func (s *Stack) Stop(ctx context.Context) error {
	if s.proxy != nil {
		s.proxy.Kill() // it has nothing to store
	}

	group := new(errgroup.Group)
	for _, p := range withoutNil(slices.Concat([]*Process{s.postgres}, s.brokers, s.slaves, s.others)) {
		group.Go(func() error { return p.Stop(ctx) })
	}
	err := group.Wait()

	if s.namesrv != nil {
		s.namesrv.Kill() // it has nothing to store, because the brokers will register again
	}
	s.dir.close()

	if err != nil {
		return fmt.Errorf("devstack: %w", err)
	}
	return nil
}

// Kill ends the whole stack at once with SIGKILL, for stacks whose data nobody needs.
func (s *Stack) Kill() {
	s.killAll()
	s.dir.close()
}

// DatabaseURL returns the URL of the database txsvc, with its password.
func (s *Stack) DatabaseURL() string { return s.databaseURL(s.ports.Postgres, databaseUser) }

// Nameservers returns the address of the name server.
func (s *Stack) Nameservers() []string {
	return []string{fmt.Sprintf("127.0.0.1:%d", s.ports.Namesrv)}
}

// Classpath returns the Java class path of RocketMQ's server, client and tools.
func (s *Stack) Classpath() string { return s.install.classpath }

// Postgres returns the process of the database server.
func (s *Stack) Postgres() *Process { return s.postgres }

// Namesrv returns the name server. Its Start returns when it knows all running
// brokers again, except paused ones.
func (s *Stack) Namesrv() *Process { return s.namesrv }

// Broker returns the i-th broker, counted from 0. Its name is [BrokerName](i).
func (s *Stack) Broker(i int) *Process { return s.brokers[i] }

// Slave returns the slave of the i-th broker, if Options.Slaves is set. A
// master waits for its slave if it is a SYNC_MASTER with inSyncReplicas=2.
// After its start a slave may need 15 s to find its master and copy messages.
func (s *Stack) Slave(i int) *Process { return s.slaves[i] }

// Options returns the options with which the stack was started, with their defaults.
func (s *Stack) Options() Options { return s.opts }

// Dir returns the stack's directory. The logs are in its subdirectory "log".
func (s *Stack) Dir() string { return s.opts.Dir }

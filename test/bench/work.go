package main

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/bench/usage"
)

// work has counters of an installation and its servers, or their growth per second.
type work struct {
	statements, buffers, calls float64
	routeCalls                 float64 // to name servers
	cpu                        float64 // of the replicas and PostgreSQL, in ms
}

const selectWork = `SELECT coalesce(sum(calls), 0), coalesce(sum(shared_blks_hit + shared_blks_read), 0)
	FROM pg_stat_statements(showtext => false) WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1)`

// startCountingStack starts light brokers, and a PostgreSQL that counts statements.
func (b *bench) startCountingStack(ctx context.Context, brokers int, timerSlack time.Duration) error {
	settings := maps.Clone(postgresConfig)
	settings["shared_preload_libraries"] = "pg_stat_statements"

	brokerConfig := maps.Clone(lightBrokerConfig)
	brokerConfig["mappedFileSizeConsumeQueue"] = "120000" // each queue with a message has such a file

	err := b.startStackWith(ctx, devstack.Options{
		Brokers:        brokers,
		PostgresConfig: settings,
		JavaOptions:    lightJavaOptions,
		BrokerConfig:   brokerConfig,
		TimerSlack:     timerSlack,
	})
	if err != nil {
		return err
	}

	_, err = b.db.Exec(ctx, `CREATE EXTENSION pg_stat_statements`)
	return err
}

// readWork reads the counters of a database, of a network and of these programs.
func (b *bench) readWork(ctx context.Context, database string, n *network, programs []*process) (w work, err error) {
	w.calls = float64(n.calls.Load())
	w.routeCalls = float64(n.routeCalls.Load())

	cpu, err := usage.Tree(b.stack.Postgres().PID())
	for _, p := range programs {
		own, failure := usage.Process(p.PID())
		cpu += own
		err = errors.Join(err, failure)
	}
	w.cpu = milliseconds(cpu)

	return w, errors.Join(err, b.db.QueryRow(ctx, selectWork, database).Scan(&w.statements, &w.buffers))
}

// minus returns the difference, divided by a number.
func (w work) minus(other work, divisor float64) work {
	return work{
		statements: (w.statements - other.statements) / divisor,
		buffers:    (w.buffers - other.buffers) / divisor,
		calls:      (w.calls - other.calls) / divisor,
		routeCalls: (w.routeCalls - other.routeCalls) / divisor,
		cpu:        (w.cpu - other.cpu) / divisor,
	}
}

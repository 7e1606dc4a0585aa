package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// trialDatabase is replaced by each trial, which also ends the sessions of the one before.
const trialDatabase = "surroundings"

// trial is one version in one surrounding. It has its own topics and groups, and a
// database with the schema of that version.
type trial struct {
	surrounding
	survey *survey
	name   string // of its groups and its log; its topics begin with it

	network           network
	service, producer *process      // producer is nil if no way uses it
	pool              *pgxpool.Pool // of the clients, which reach the database directly
	transport         *http.Transport
	closers           []func()

	numbers    int               // given to messages so far
	deliveries []numberedMessage // that the consumer has reported so far
}

// runTrial deploys a version, and takes the turns after a warm-up.
func (s *survey) runTrial(ctx context.Context, place surrounding, v version, plans []turnPlan) trialResult {
	s.trials++
	t := &trial{
		surrounding: place,
		survey:      s,
		name:        fmt.Sprint(place.name, "-", s.trials),
		transport:   &http.Transport{MaxIdleConnsPerHost: maxClientConnections},
	}
	defer t.close()

	logf("%s: starting %s", t.name, v.name)
	if err := t.start(ctx, v); err != nil {
		return trialResult{err: err}
	}

	var turns []*surroundTurn
	for _, plan := range slices.Concat([]turnPlan{place.warmUp()}, plans) {
		turn, err := t.takeTurn(ctx, plan)
		if err != nil {
			return trialResult{turns: turns, err: fmt.Errorf("%s: %w", plan.name, err)}
		}

		turns = append(turns, turn)
		logf("%s, %s: %d messages, %s; refused: %s", t.name, plan.name, turn.received, turn.figures, turn.refused)
	}

	return trialResult{turns: turns, err: t.findDefects(ctx, turns)}
}

func (t *trial) onClose(f func()) { t.closers = append(t.closers, f) }

func (t *trial) close() {
	for _, f := range slices.Backward(t.closers) {
		f()
	}
}

// start returns when the service is ready. Call close even after an error.
func (t *trial) start(ctx context.Context, v version) error {
	s := t.survey
	t.onClose(t.transport.CloseIdleConnections)
	t.onClose(t.network.close)

	// Each version makes its own API key, when its service starts.
	s.txsvc = v.service
	s.apiKey = ""
	if err := os.RemoveAll(s.keysFile()); err != nil {
		return err
	}

	if err := t.createTopics(ctx); err != nil {
		return fmt.Errorf("creating the topics: %w", err)
	}
	if err := t.startGroup(); err != nil {
		return err
	}

	directURL, err := s.deploy(ctx, trialDatabase, t.config())
	if err != nil {
		return err
	}
	t.pool, err = pgxpool.New(ctx, directURL+"&pool_max_conns=16")
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	t.onClose(t.pool.Close)

	// A full table of statements would drop counts.
	if _, err := s.db.Exec(ctx, `SELECT pg_stat_statements_reset()`); err != nil {
		return err
	}

	databaseURL, databaseErr := t.reachDatabase(ctx, directURL)
	nameserver, proxy, brokersErr := t.reachBrokers(ctx)
	if err := errors.Join(databaseErr, brokersErr); err != nil {
		return err
	}

	t.service, err = s.startReplica(ctx, t.name, databaseURL, nameserver, "TXSVC_PROXY="+proxy)
	if err != nil {
		return err
	}
	t.onClose(t.service.Kill) // an overloaded service would take long to stop

	if slices.ContainsFunc(t.ways, func(w surroundWay) bool { return w.usesProducer }) {
		return t.startProducer(ctx, v.producer, directURL, nameserver)
	}
	return nil
}

func (t *trial) createTopics(ctx context.Context) error {
	admin := t.survey.mq.Admin()
	all, err := admin.Masters(ctx)
	if err != nil {
		return err
	}

	for _, w := range t.ways {
		var masters []remoting.Master
		for _, i := range w.brokers {
			masters = append(masters, all[i])
		}
		if err := admin.CreateTopicOn(ctx, masters, t.topic(w), queues); err != nil {
			return err
		}

		if t.proxyDistance > 0 {
			share := remoting.QueueData{
				Broker: all[nearBroker].Name,
				Read:   queues,
				Write:  queues,
				Perm:   remoting.PermRead | remoting.PermWrite,
			}
			if err := admin.ChangeTopic(ctx, t.topic(w), share, "+message.type=FIFO"); err != nil {
				return err
			}
		}
	}

	return nil
}

func (t *trial) group() string { return t.name + "-consumers" }

// startGroup starts a consumer in Java, which reaches the brokers directly.
func (t *trial) startGroup() error {
	g := consumers.Group{Name: t.group(), Address: t.survey.nameserver}
	for _, w := range t.ways {
		g.Topics = append(g.Topics, t.topic(w))
	}

	if err := t.survey.consumers.Start(g); err != nil {
		return err
	}
	t.onClose(func() { _ = t.survey.consumers.Stop(g.Name) }) // the next start reports a JVM that has ended

	return nil
}

func (t *trial) startProducer(ctx context.Context, program, databaseURL, nameserver string) (err error) {
	name := t.name + "-producer"
	start := func(address string) (command, error) {
		env := []string{"LISTEN=" + address, "DATABASE_URL=" + databaseURL, "NAMESERVER=" + nameserver, "GROUP=" + name}
		return command{args: []string{program}, env: env}, nil
	}

	t.producer, err = t.survey.serveOne(ctx, &contender{name: name, start: start})
	if err == nil {
		t.onClose(t.producer.Kill)
	}
	return err
}

func (t *trial) readWork(ctx context.Context) (work, error) {
	programs := []*process{t.service}
	if t.producer != nil {
		programs = append(programs, t.producer)
	}

	return t.survey.readWork(ctx, trialDatabase, &t.network, programs)
}

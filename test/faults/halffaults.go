package faults

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// halfFaults change how brokers store half messages, or which service gets the
// check-backs.
var halfFaults = []fault{
	{
		name:   "rocksdb-halves",
		about:  "a broker that keeps half messages in RocksDB, while a replica is killed and started again",
		proves: true,
		draw:   rocksDBHalves,
	},
	{
		name:   "transient-store-pool",
		about:  "a broker that cannot read half messages back for a moment",
		proves: true,
		draw:   transientStorePool,
	},
	{
		name:   "shared-group",
		about:  "another service, with another database, in the same producer group, while a broker asks back each second",
		proves: true,
		draw:   sharedGroup,
	},
}

// rocksDBTopic is the topic of half messages in RocksDB.
const rocksDBTopic = "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC"

// rocksDBHalves switches a broker to storing half messages in RocksDB, kills
// and restarts a replica, and switches back. Each switch kills the broker. Half
// messages in the store that is no longer used can still be ended, but get no
// check-backs. The shop depends on check-backs after a kill or an unanswered
// COMMIT, so it has neither during this fault.
func rocksDBHalves(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	victim := r.IntN(replicaCount)
	held := between(r, 4*time.Second, 8*time.Second)

	config := map[string]string{"transRocksDBEnable": "true", "transWriteOriginTransHalfEnable": "false"}
	if r.IntN(2) == 0 {
		config["transactionTimeOut"] = "1000"
		config["transactionCheckInterval"] = "1000"
	}

	name := devstack.BrokerName(i)
	return event{
		detail: fmt.Sprintf("%s, %s, replica-%d, asking after %s ms",
			name, held, victim, config["transactionTimeOut"]),
		reserves: []string{
			partBroker(i), partReplica(victim), partBeside, partDatabase, partBesideLink(linkDatabase), partProxy,
		},
		length: held + 14*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			stored := int64(0)
			err := w.withBrokerConfig(i, config, nil, func() error {
				before := w.maxOffset(ctx, name, rocksDBTopic)
				pause.For(ctx, held/2)

				w.replicas[victim].kill()
				err := w.replicas[victim].start(context.WithoutCancel(ctx))
				pause.For(ctx, held/2)
				stored = w.maxOffset(ctx, name, rocksDBTopic) - before
				return err
			})
			err = errors.Join(err, w.drainShop(ctx))

			if stored <= 0 {
				return "", err
			}
			return fmt.Sprintf("%d half messages were in RocksDB", stored), err
		},
	}
}

// transientStorePool runs a broker that buffers messages in memory, and so
// cannot read a new half message for a moment. Afterwards the broker is stopped
// gracefully: a kill would lose confirmed messages from the buffer, and no
// client could know. The fault always uses the first broker, because it fills a
// commit log file, and the second broker's disk may be small.
func transientStorePool(r *rand.Rand) event {
	i := 0
	held := between(r, 4*time.Second, 10*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, %s", devstack.BrokerName(i), held),
		reserves: []string{partBroker(i)},
		length:   held + 20*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			broker := w.stack.Broker(i)
			broker.Kill()
			w.stack.ReconfigureBroker(i, map[string]string{
				"transientStorePoolEnable": "true", "transientStorePoolSize": "3",
				// The default of 200 ms is too short to observe on a busy machine.
				"commitIntervalCommitLog": "500", "commitCommitLogThoroughInterval": "500",
			}, nil)
			err := rig.Start(broker)

			refused := false
			if err == nil {
				refused = w.refusesFreshHalves(ctx, devstack.BrokerName(i))
				pause.For(ctx, held)
				stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rig.RestartTimeout)
				err = broker.Stop(stopCtx)
				cancel()
			}
			if err != nil {
				return "", err
			}

			w.stack.ReconfigureBroker(i, nil, nil)
			if err = rig.Start(broker); err != nil || !refused {
				return "", err
			}
			return "an end of a fresh half message was refused", nil
		},
	}
}

// refusesFreshHalves reports whether the broker refuses to end a half message
// that it has just stored. It first fills the current commit log file, because
// the broker uses the transient store pool only for new files.
func (w *world) refusesFreshHalves(ctx context.Context, broker string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	for ctx.Err() == nil {
		filler := &remoting.SendRequest{Topic: scratchTopic, Body: make([]byte, 2<<20)}
		if _, err := w.mq.Sender().Send(ctx, broker, filler); err != nil {
			pause.For(ctx, 100*time.Millisecond)
			continue
		}

		half, err := w.mq.Sender().Send(ctx, broker, &remoting.SendRequest{
			Topic: scratchTopic,
			Half:  true,
			Body:  []byte("{}"),
		})
		if err != nil {
			continue
		}

		refused := false
		_ = retry(ctx, 2*time.Second, func() error {
			err := w.mq.Sender().EndTransaction(ctx, broker, &remoting.EndRequest{
				UniqKey:         half.UniqKey,
				CommitLogOffset: half.CommitLogOffset,
				HalfQueueOffset: half.QueueOffset,
				Decision:        remoting.Rollback,
				Connection:      half.Connection,
			})
			if err != nil && strings.Contains(err.Error(), "Find prepared transaction message failed") {
				refused = true
			}
			return err
		})
		if refused {
			return true
		}
	}
	return false
}

// sharedGroup starts another service in the same producer group. That service
// must not answer check-backs about foreign half messages, and must not write
// anything about them. Local transactions wait in the meantime, so that brokers
// have half messages to ask about.
func sharedGroup(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	held := between(r, 8*time.Second, 12*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, %s", devstack.BrokerName(i), held),
		reserves: []string{partBroker(i), partGates, partDatabase},
		length:   held + 14*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			asked := 0
			err := w.withBrokerConfig(i, fastCheckConfig("1000"), nil, func() error {
				if err := w.foreign.start(context.WithoutCancel(ctx)); err != nil {
					return err
				}
				defer w.foreign.kill()

				free, err := w.closeGates(ctx)
				if err != nil {
					return err
				}
				pause.For(ctx, held)
				free()

				var answered int
				asked, answered = w.foreign.checkbacks(ctx)
				if answered > 0 {
					return fmt.Errorf("the foreign service answered %d check-backs about our half messages", answered)
				}
				return nil
			})

			if asked == 0 {
				return "", err
			}
			return fmt.Sprintf("it was asked about %d of our half messages", asked), err
		},
	}
}

// checkbacks returns, from the service's metrics, how many check-backs it has
// left to other services, and how many it has answered.
func (r *replica) checkbacks(ctx context.Context) (foreign, answered int) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url()+"/metrics", http.NoBody)
	if err != nil {
		return 0, 0
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, 0
	}
	defer response.Body.Close()

	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), "} ")
		if !strings.HasPrefix(name, "txsvc_checkbacks_total{") {
			continue
		}

		count := 0
		_, _ = fmt.Sscan(value, &count)
		switch {
		case strings.Contains(name, `answer="foreign"`):
			foreign += count
		case strings.Contains(name, `answer="commit"`), strings.Contains(name, `answer="rollback"`):
			answered += count
		}
	}

	return foreign, answered
}

// newForeign returns a service with the same kinds and producer group as the
// replicas, but without proxies and with another database.
func (w *world) newForeign(ctx context.Context, binary, config string) (*replica, error) {
	conn, err := pgx.Connect(ctx, w.stack.DatabaseURL())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err = conn.Exec(ctx, "CREATE DATABASE foreign_service"); err != nil {
		return nil, fmt.Errorf("creating the database of another service: %w", err)
	}

	database, err := url.Parse(w.stack.DatabaseURL())
	if err != nil {
		return nil, err
	}
	database.Path = "/foreign_service"
	if err = migrations.Up(ctx, database.String(), migrations.Core); err != nil {
		return nil, err
	}

	// The URL lists the primary and the standby, because a failover swaps their
	// roles.
	database.Host = fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d", w.primary.Port(), w.standby.Port())
	query := database.Query()
	query.Set("target_session_attrs", "read-write")
	database.RawQuery = query.Encode()

	r := &replica{name: "foreign", binary: binary, log: filepath.Join(w.dir, "foreign.log")}
	r.listen, err = rig.FreeAddress()
	if err != nil {
		return nil, err
	}

	r.env = []string{
		"TXSVC_LISTEN=" + r.listen,
		"TXSVC_DATABASE_URL=" + database.String(),
		"TXSVC_NAMESERVERS=" + w.stack.Nameservers()[0],
		"TXSVC_ROCKETMQ_GROUP=" + group,
		"TXSVC_CONFIG=" + config,
		externalSecret,
		"TXSVC_CHECK_URL_ALLOW=127.0.0.1",
		"GORACE=halt_on_error=1",
	}
	return r, nil
}

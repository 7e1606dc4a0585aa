package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/migrations"
)

// Two processes run beside the replicas: the shop, a program with package
// producer, and a replica of another service, which reaches RocketMQ only
// through a RocketMQ proxy. A fault that strikes a replica or its network
// strikes these two as well.

const (
	shopTopic = "faults-shop"
	shopGroup = "faults-shop"
	// shopTables has the shop's outcomes and its business table.
	shopTables = `CREATE TABLE public.message_outcomes (message_id text PRIMARY KEY, committed boolean NOT NULL);
		CREATE TABLE public.faults_shop (id text PRIMARY KEY, queue text NOT NULL);`

	proxiedTopic = "faults-proxied"
	// proxiedDatabase belongs to the service behind the proxy. In a shared
	// database, the other replicas would deliver its rows.
	proxiedDatabase = "proxied_service"
	linkProxy       = "proxy"
)

// sideProcesses returns the two processes.
func (w *world) sideProcesses() []*replica { return []*replica{w.shop, w.proxied} }

// newShop returns the shop, with links like those of a replica.
func (w *world) newShop(ctx context.Context, binary string, rate float64, brokers map[string]string) (*replica, error) {
	r, err := w.newReplica(ctx, "shop", binary, "", brokers)
	if err != nil {
		return nil, err
	}

	r.marks = w.tallies[Producer]
	r.env = append(r.env, "TXSVC_ROCKETMQ_GROUP="+shopGroup, "SHOP_TOPIC="+shopTopic, fmt.Sprint("SHOP_RATE=", rate),
		"TXSVC_DATABASE_URL="+w.databaseURL(r.links[linkDatabase])+
			"&target_session_attrs=read-write&application_name="+loadName)
	return r, nil
}

// drainShop restarts the shop in an orderly way, so that it delivers what it
// has only in memory. A fault after which the broker cannot ask about some half
// messages ends with this, because a later kill of the shop would lose their
// messages.
func (w *world) drainShop(ctx context.Context) error { return w.restart(ctx, w.shop) }

// prepareProxied creates the database and the topics of the service behind the proxy.
func (w *world) prepareProxied(ctx context.Context) error {
	if _, err := w.db.Exec(ctx, "CREATE DATABASE "+proxiedDatabase); err != nil {
		return err
	}
	if err := migrations.Up(ctx, inProxiedDatabase(w.stack.DatabaseURL()), migrations.Core); err != nil {
		return err
	}

	var err error
	w.proxiedDB, err = w.openPool(ctx, inProxiedDatabase(w.writableURL), tables([]kind{proxiedKinds[0], halvesKind}))
	if err != nil {
		return err
	}

	route, err := w.mq.RefreshRoute(ctx, proxiedTopic)
	if err != nil {
		return err
	}

	types := map[string]string{proxiedTopic: "FIFO", sameIDsTopic: "FIFO", halvesTopic: "TRANSACTION"}
	for _, share := range route.Queues {
		for topic, topicType := range types { // all have the same queues
			if err := w.mq.Admin().ChangeTopic(ctx, topic, share, "+message.type="+topicType); err != nil {
				return err
			}
		}
	}

	return nil
}

func inProxiedDatabase(url string) string {
	return strings.Replace(url, "/txsvc?", "/"+proxiedDatabase+"?", 1)
}

// newProxied returns the replica behind the proxy. Its link to the proxy takes
// the place of the links to all brokers.
func (w *world) newProxied(ctx context.Context, binary string) (*replica, error) {
	config := filepath.Join(w.dir, "proxied.yaml")
	text := fmt.Sprintf("topics: {%s: {}, %s: {}, %s: {}}\n", proxiedTopic, halvesTopic, sameIDsTopic) +
		kindsYAML(append([]kind{halvesKind}, proxiedKinds...))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}

	r, err := w.newProcess(ctx, "proxied", binary)
	if err != nil {
		return nil, err
	}

	r.links[linkProxy], err = w.newLink(ctx, w.proxy.GRPC, nil)
	if err != nil {
		return nil, err
	}
	for i := range brokerCount {
		r.links[devstack.BrokerName(i)] = r.links[linkProxy]
	}

	r.env = append(r.env, "TXSVC_PROXY="+r.links[linkProxy].Addr(), "TXSVC_CONFIG="+config,
		"TXSVC_ROCKETMQ_GROUP=faults-proxied", "TXSVC_LOG_LEVEL=debug",
		"TXSVC_DATABASE_URL="+inProxiedDatabase(w.databaseURL(r.links[linkDatabase])))
	return r, nil
}

// announced has the copies that the replica behind the proxy has announced as
// possible, by TX_ID; docs/managed.md allows no others.
type announced struct {
	sentAgain map[string]int // the message had no answer and was sent again, or a check-back committed it
	strayed   map[string]int // the proxy's route changed while the message was sent
	resent    map[string]int // a repair has sent the message again, with all others of its time
}

// announced reads the log and the history of that replica. The replica also counts
// suspected duplicates, but the counter ends with each kill, and names no ids.
func (w *world) announced(ctx context.Context) (announced, error) {
	const resent = `SELECT json_object_agg(id, n) FROM (
		SELECT transaction_id AS id, count(*) AS n FROM txsvc.history WHERE event = 'redelivered' GROUP BY 1) AS counts`

	a := announced{sentAgain: make(map[string]int), strayed: make(map[string]int)}
	err := retry(ctx, settleTimeout, func() error { // the pool may have sessions that a fault has ended
		return w.proxiedDB.QueryRow(ctx, resent).Scan(&a.resent)
	})
	if err != nil {
		return a, err
	}

	log, err := os.ReadFile(w.proxied.log)
	for line := range bytes.Lines(log) {
		var record struct{ Msg, ID string }
		switch {
		case !bytes.Contains(line, []byte(`"message_id"`)) || json.Unmarshal(line, &record) != nil:
		case strings.Contains(record.Msg, "is sent again, with the same id"):
			a.sentAgain[record.ID]++
		case strings.Contains(record.Msg, "route changed while a message was sent"):
			a.strayed[record.ID]++
		case strings.Contains(record.Msg, "after a check-back; it may be visible twice"):
			a.sentAgain[record.ID]++
			if a.strayed[record.ID] > 0 { // the half message may be the one in another queue
				a.strayed[record.ID]++
			}
		}
	}
	return a, err
}

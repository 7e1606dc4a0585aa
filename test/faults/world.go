package faults

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const (
	replicaCount = 3
	brokerCount  = 2
	queueCount   = 4 // of each topic on each broker
	group        = "faults"
)

// One broker is further away from the replicas and the shop than the other. Its
// bytes take farLatency in each direction, during the whole run.
const (
	farBroker  = 1
	farLatency = 15 * time.Millisecond
)

// world has the servers and the replicas. It reaches the servers without the proxies.
type world struct {
	dir            string
	stack          *devstack.Stack
	group          *rig.BrokerGroup // the replicated broker; nil if the plan has no fault for it
	pair           *rig.BrokerGroup // see pairName
	consumers      *consumers.Process
	consumerGroups []string
	deployments    []Deployment      // only one event at a time adds to them
	disk           *smallDisk        // the disk of the second broker; nil if it is not possible or not needed
	primary        *rig.Server       // the database server that accepts writes
	standby        *rig.Server       // runs only during the faults of standbys
	writableURL    string            // leads to the server that accepts writes
	firstDatabase  string            // address of the server that accepts writes at the start
	proxy          *rig.Proxy        // RocketMQ's proxy, in front of all brokers
	slave          *devstack.Process // runs only during slaveComesAndGoes
	standIn        *devstack.Process // runs only during masterMoves; nil if the plan does not have that fault
	standInAddr    string
	replicas       []*replica
	shop           *replica     // the program with package producer
	proxied        *replica     // the replica of another service, behind RocketMQ's proxy
	participant    *participant // the participant of external transactions
	foreign        *replica     // another service in the same producer group; runs only during sharedGroup
	db             *pgxpool.Pool
	proxiedDB      *pgxpool.Pool
	effectsDB      *pgxpool.Pool
	mq             *remoting.Client
	tallies        map[Way]*tally
	cuts           cuts
	stranded       atomic.Int64 // see countStranded
	active         activeFaults
	injecting      sync.RWMutex           // shared by the injections under way; see awaitTurn
	clocksCaughtUp [brokerCount]time.Time // from then on, a broker has no message from the future
	refilling      atomic.Bool            // decoys are taking lost offsets, so the other producer waits
	retires        bool                   // the plan declares brokers gone
	log            *slog.Logger
	closers        []func()
}

// newWorld builds the service and starts everything. After an error, nothing is
// running.
func newWorld(ctx context.Context, o Options) (_ *world, err error) {
	w := &world{dir: o.Dir, log: o.Log, tallies: make(map[Way]*tally), retires: o.needs("broker-gone")}
	for _, way := range ways {
		w.tallies[way] = new(tally)
	}
	defer func() {
		if err != nil {
			w.close()
		}
	}()

	binary := o.Binary
	shop := ""
	var prepare errgroup.Group
	prepare.Go(func() (err error) {
		if binary == "" {
			binary, err = build(ctx, o, "cmd/txsvc")
		}
		if err == nil {
			shop, err = build(ctx, o, "test/faults/shop")
		}
		return err
	})
	prepare.Go(func() error { return w.startStack(ctx, o) })
	if err = prepare.Wait(); err != nil {
		return nil, err
	}

	if err = w.prepareStack(ctx); err != nil {
		return nil, err
	}
	if o.needs("crowded-crash") {
		if err = w.crowd(ctx, o.Messages, o.Rows); err != nil {
			return nil, err
		}
	}

	if err = w.startConsumers(ctx, o); err != nil {
		return nil, err
	}
	w.startOtherProducer(ctx)
	w.startSameIDs(ctx)

	return w, w.startReplicas(ctx, o, binary, shop)
}

func (w *world) close() {
	for _, closer := range slices.Backward(w.closers) {
		closer()
	}
	w.closers = nil
}

func (w *world) atClose(f func()) { w.closers = append(w.closers, f) }

// build builds a command of this module with failpoints, and returns the path
// of the binary.
func build(ctx context.Context, o Options, command string) (string, error) {
	path := filepath.Join(o.Dir, filepath.Base(command))
	return path, rig.Build(ctx, "", path, "github.com/txsvc/txsvc/"+command,
		"-tags=failpoints", fmt.Sprint("-race=", o.Race))
}

// All faults together need ten JVMs. With RocketMQ's defaults, their polling
// threads take most of the time of 2 cores from the service. No fault needs
// timed messages or more than one queue for pop consumers.
var quietBrokerConfig = map[string]string{"timerWheelEnable": "false", "reviveQueueNum": "1"}

// timerSlack makes idle JVMs wake up less often; see [devstack.Options].
const timerSlack = 10 * time.Millisecond

// startStack starts the stack. PostgreSQL has its default durability, because
// the suite often stops it without a checkpoint.
func (w *world) startStack(ctx context.Context, o Options) error {
	dir := filepath.Join(o.Dir, "stack")
	if o.needs("disk-full") {
		disk, err := mountSmallDisk(ctx, filepath.Join(dir, "rocketmq", devstack.BrokerName(1), "store"))
		if err != nil {
			return err
		}
		w.disk = disk
		w.atClose(disk.unmount)
	}

	var err error
	w.stack, err = devstack.Start(ctx, devstack.Options{
		Dir: dir, Brokers: brokerCount, WholeChecksums: true, RocketMQVersion: rig.BaselineVersion,
		PostgresConfig: map[string]string{"max_connections": "300", "checkpoint_timeout": "60s", "max_wal_size": "2GB"},
		JavaOptions:    append([]string{"-XX:TieredStopAtLevel=1", "-XX:NewRatio=1"}, stacktest.QuickStart...),
		ClassArchive:   true,
		BrokerConfig:   quietBrokerConfig,
		TimerSlack:     timerSlack,
		Progress:       func(step string) { w.log.InfoContext(ctx, step) },
	})
	if err != nil {
		return err
	}
	w.atClose(w.stack.Kill)

	if o.needs("quorum-late", "election") {
		if err := w.startGroup(ctx); err != nil {
			return err
		}
	}

	w.proxy, err = rig.StartProxy(ctx, w.stack)
	if err != nil {
		return err
	}
	w.slave, err = rig.IdleSlave(w.stack, slaveBroker)
	if err != nil {
		return err
	}

	if o.needs("slave-takes-over") {
		if err := w.startPair(ctx); err != nil {
			return err
		}
	}
	if o.needs("master-moves") {
		w.standIn, w.standInAddr, err = rig.StandIn(w.stack, standInBroker)
		if err != nil {
			return err
		}
	}

	w.primary, w.standby, err = rig.Servers(w.stack)
	if err != nil {
		return err
	}
	w.writableURL = rig.EitherURL(w.primary, w.standby)
	w.firstDatabase = w.primary.Addr()

	return nil
}

func (w *world) prepareStack(ctx context.Context) error {
	if err := migrations.Up(ctx, w.stack.DatabaseURL(), migrations.Core, migrations.Example); err != nil {
		return err
	}

	var err error
	w.db, err = w.openPool(ctx, w.writableURL, tables(kinds)+shopTables)
	if err != nil {
		return err
	}

	w.mq, err = w.connect(ctx, rig.ReaderGroup)
	if err != nil {
		return err
	}
	w.atClose(func() { _ = w.mq.Close(context.Background()) })

	sideTopics := []string{shopTopic, proxiedTopic, halvesTopic, sameIDsTopic, scratchTopic}
	for _, topic := range slices.AppendSeq(sideTopics, maps.Keys(topics())) {
		if err := w.mq.Admin().CreateTopic(ctx, topic, queueCount); err != nil {
			return fmt.Errorf("creating topic %s: %w", topic, err)
		}
	}
	if err := w.prepareProxied(ctx); err != nil {
		return fmt.Errorf("preparing the service behind the proxy: %w", err)
	}
	if err := w.prepareEffects(ctx); err != nil {
		return fmt.Errorf("preparing the consumers' database: %w", err)
	}

	for _, g := range w.replicated() {
		err := retry(ctx, rig.RestartTimeout, func() error {
			return g.HaveTopics(proxiedTopic, halvesTopic, sameIDsTopic, scratchTopic)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// openPool connects to a database, and creates the business tables there.
func (w *world) openPool(ctx context.Context, url, tables string) (*pgxpool.Pool, error) {
	db, err := pgxpool.New(ctx, url)
	if err != nil {
		return nil, err
	}
	w.atClose(db.Close)

	if _, err = db.Exec(ctx, tables); err != nil {
		return nil, fmt.Errorf("creating the business tables: %w", err)
	}
	return db, nil
}

// connect returns a client of the brokers in the producer group.
func (w *world) connect(ctx context.Context, group string) (*remoting.Client, error) {
	return rig.Connect(ctx, w.stack.Nameservers(), group)
}

func (w *world) startReplicas(ctx context.Context, o Options, binary, shop string) error {
	var err error
	w.participant, err = w.newParticipant(ctx, o.External)
	if err != nil {
		return err
	}
	w.atClose(w.participant.kill)

	config := filepath.Join(w.dir, "kinds.yaml")
	if err := os.WriteFile(config, []byte(configuration()+w.participant.externalKinds()), 0o600); err != nil {
		return err
	}

	brokers, err := w.brokerAddresses(ctx)
	if err != nil {
		return err
	}

	// All processes get their ports before the first one starts. A new process
	// holds every open socket for an instant, and that may be the socket with
	// which FreeAddress tests a port.
	for i := range replicaCount {
		r, err := w.newReplica(ctx, partReplica(i), binary, config, brokers)
		if err != nil {
			return err
		}
		w.replicas = append(w.replicas, r)
	}
	w.shop, err = w.newShop(ctx, shop, o.sideRate(), brokers)
	if err != nil {
		return err
	}
	w.proxied, err = w.newProxied(ctx, binary)
	if err != nil {
		return err
	}
	w.foreign, err = w.newForeign(ctx, binary, config)
	if err != nil {
		return err
	}

	all := append(w.sideProcesses(), w.replicas...)
	w.atClose(func() {
		each(all, (*replica).kill)
		w.foreign.kill()
	})
	if err := startAll(ctx, all); err != nil {
		return err
	}

	for _, r := range all {
		if err := retry(ctx, settleTimeout, func() error { return r.probe(ctx, "/readyz") }); err != nil {
			return fmt.Errorf("%s is not ready: %w", r.name, err)
		}
	}

	w.participant.urls = w.urls()
	return w.participant.start()
}

// brokerAddresses returns the real addresses of the brokers by name.
func (w *world) brokerAddresses(ctx context.Context) (map[string]string, error) {
	route, err := w.mq.RefreshRoute(ctx, scratchTopic)
	if err != nil {
		return nil, err
	}

	addresses := make(map[string]string)
	for _, q := range route.Queues {
		addresses[q.Broker] = q.Addr
	}
	delete(addresses, groupName)
	delete(addresses, pairName)
	if len(addresses) != brokerCount {
		return nil, fmt.Errorf("the name server knows %d brokers, want %d", len(addresses), brokerCount)
	}

	maps.Copy(addresses, w.groupLinks())
	if w.standIn != nil {
		addresses[linkStandIn] = w.standInAddr
	}
	return addresses, nil
}

// newProcess returns a process with a port and a link to the database.
func (w *world) newProcess(ctx context.Context, name, binary string) (r *replica, err error) {
	r = &replica{name: name, binary: binary, log: filepath.Join(w.dir, name+".log"), links: make(map[string]*rig.Link)}
	r.listen, err = rig.FreeAddress()
	if err != nil {
		return nil, err
	}

	r.env = []string{"TXSVC_DRAIN_DELAY=1s", "TXSVC_LISTEN=" + r.listen, "GORACE=halt_on_error=1"}
	r.links[linkDatabase], err = w.newLink(ctx, w.databaseAddr(), nil)
	return r, err
}

// databaseAddr returns the address of the first database server.
func (w *world) databaseAddr() string { return w.firstDatabase }

// databaseURL returns the URL of the database behind the link.
func (w *world) databaseURL(l *rig.Link) string {
	return strings.Replace(w.stack.DatabaseURL(), w.databaseAddr(), l.Addr(), 1) + "&pool_max_conns=24"
}

// newReplica returns a replica with a link to each server. The link to the name
// server replaces the brokers' addresses by those of their links.
func (w *world) newReplica(
	ctx context.Context, name, binary, config string, brokers map[string]string,
) (*replica, error) {
	r, err := w.newProcess(ctx, name, binary)
	if err != nil {
		return nil, err
	}

	var brokerLinks []*rig.Link
	for name, addr := range brokers {
		r.links[name], err = w.newLink(ctx, addr, nil)
		if err != nil {
			return nil, err
		}
		brokerLinks = append(brokerLinks, r.links[name])
	}
	r.links[devstack.BrokerName(farBroker)].SetLatency(farLatency, farLatency)
	proxied := rig.Redirect(brokerLinks)

	r.links[linkNameserver], err = w.newLink(ctx, w.stack.Nameservers()[0], proxied)
	if err != nil {
		return nil, err
	}
	r.links[linkSecondNameserver], err = w.newLink(ctx, w.stack.Nameservers()[0], func(body []byte) []byte {
		if name := r.hidden.Load(); name != nil {
			return hideMaster(proxied(body), r.links[*name].Addr())
		}
		return proxied(body)
	})
	if err != nil {
		return nil, err
	}

	r.env = append(r.env,
		"TXSVC_DATABASE_URL="+w.databaseURL(r.links[linkDatabase]),
		"TXSVC_NAMESERVERS="+r.links[linkNameserver].Addr()+","+r.links[linkSecondNameserver].Addr(),
		"TXSVC_ROCKETMQ_GROUP="+group, "TXSVC_CONFIG="+config, externalSecret, "TXSVC_CHECK_URL_ALLOW=127.0.0.1",
	)
	return r, nil
}

func (w *world) newLink(ctx context.Context, target string, rewrite func([]byte) []byte) (*rig.Link, error) {
	l, err := rig.NewLink(ctx, target, rig.LinkOptions{Rewrite: rewrite})
	if err == nil {
		w.atClose(l.Close)
	}
	return l, err
}

func (w *world) urls() []string {
	urls := make([]string, len(w.replicas))
	for i, r := range w.replicas {
		urls[i] = r.url()
	}
	return urls
}

// unexpectedExits returns descriptions of all unexpected exits of replicas since the
// last call. Each counts as a violation.
func (w *world) unexpectedExits() []string {
	var ends []string
	for _, r := range slices.Concat(w.replicas, w.sideProcesses(), []*replica{w.foreign}) {
		ends = append(ends, r.unexpectedExits()...)
	}
	return ends
}

// startBroker starts the broker again after a fault.
func (w *world) startBroker(i int) error { return rig.Start(w.stack.Broker(i)) }

// exec runs statements without the proxies. It retries, because the database
// may have just restarted.
func (w *world) exec(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		err := retry(ctx, 10*time.Second, func() error {
			_, err := w.db.Exec(ctx, sql)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// retry calls try until it succeeds or the limit is over.
func retry(ctx context.Context, limit time.Duration, try func() error) error {
	deadline := time.Now().Add(limit)
	for {
		err := try()
		if err == nil || time.Now().After(deadline) || ctx.Err() != nil {
			return err
		}
		pause.For(ctx, 100*time.Millisecond)
	}
}

func plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, strings.TrimSuffix(what, "s"))
}

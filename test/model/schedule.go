package model

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/database"
	"github.com/txsvc/txsvc/test/model/world"
)

// Result is the result of one schedule, which is the simulated run of one seed.
type Result struct {
	Violations []string // broken promises
	Trace      []string
	Committed  int           // number of committed transactions
	Took       time.Duration // in simulated time
}

// mutant returns the parts of a process, with a bug in one of them.
type mutant func(m *model, store *database.Store, mq *broker.Client) parts

// model is one schedule while it runs.
type model struct {
	w        *world.World
	roll     *world.Roll
	timing   txn.Timing
	kinds    []*txn.Kind
	topics   []publisher.Topic // for txsvc.publish
	cluster  *broker.Cluster
	database *database.Database
	judge    *judge
	mutant   mutant
	repair   *repair.Config // nil: the processes do not repair
	started  int
	senders  int
	parties  *parties

	mu           sync.Mutex
	processes    []*process // a restarted process takes the index of the killed one
	requests     sync.WaitGroup
	requestCount int
}

const topic = "orders"

// timing returns shorter timeouts than the service's defaults, in similar
// proportions, and longer pauses between polls, so that schedules run faster.
func timing() txn.Timing {
	t := txn.DefaultTiming()
	t.WriteTimeout = 700 * time.Millisecond
	t.ArrivalTimeout = time.Second
	t.BrokerQueueTimeout = time.Second
	t.BusyPause = 1 // 1 ns, because the service randomizes this pause without the seed
	t.PollInterval = 500 * time.Millisecond
	t.IndexProbeTimeout = 2 * time.Second
	return t
}

// kinds returns kinds with and without half messages, ordered or not, and with
// local transactions of one or several round trips.
func kinds() []*txn.Kind {
	destination := txn.Destination{Topic: topic, Selector: byKey{}}
	kind := func(name string, with func(k *txn.Kind)) *txn.Kind {
		k := &txn.Kind{Name: name, Destination: destination, Timeout: 2 * time.Second, Local: "sql"}
		with(k)
		return k
	}

	return []*txn.Kind{
		kind("plain", func(*txn.Kind) {}),
		kind("steps", func(k *txn.Kind) { k.Local = database.Steps }),
		kind("ordered", func(k *txn.Kind) { k.Ordered = true }),
		kind("outbox", func(k *txn.Kind) { k.Via = txn.ViaOutbox }),
		kind("ordered outbox", func(k *txn.Kind) {
			k.Via = txn.ViaOutbox
			k.Ordered = true
		}),
		kind("fallback", func(k *txn.Kind) {
			k.Fallback = txn.FallbackOutbox
			k.Ordered = true
		}),
	}
}

// feature is something that only a share of the schedules has. A schedule can
// have several.
type feature string

const (
	external  feature = "external"   // participants decide about external kinds
	published feature = "published"  // other programs publish in SQL, beside the requests
	powerCuts feature = "power cuts" // brokers lose the end of their logs
	// repairs are half of the schedules with power cuts. The other half shows
	// that check-backs and offsets are safe without a repair.
	repairs feature = "repairs"
)

var featureRates = map[feature]float64{external: .25, published: .2, powerCuts: .2, repairs: .5}

// in reports whether the schedule of a seed has the feature, and returns the
// feature's random numbers. These are separate from all others, so that they do
// not change the schedules without the feature.
func (f feature) in(seed uint64) (*world.Roll, bool) {
	roll := world.New(seed, false).Roll(string(f), "", "")
	if f == repairs {
		if _, cuts := powerCuts.in(seed); !cuts {
			return roll, false
		}
	}
	return roll, roll.Chance(featureRates[f])
}

// explore runs the schedule of a seed. The caller has to be in a synctest bubble.
func explore(seed uint64, traced bool, mutated mutant) Result {
	w := world.New(seed, traced)
	roll := w.Roll("schedule", "", "")
	m := &model{
		w:       w,
		roll:    roll,
		timing:  timing(),
		kinds:   kinds(),
		judge:   newJudge(w),
		mutant:  mutated,
		parties: newParties(),
	}

	if own, ok := external.in(seed); ok {
		m.kinds = externalKinds(own)
	}
	publishers, publishes := published.in(seed)
	if publishes {
		m.topics = publishedTopics(publishers)
	}
	if roll.Chance(.1) {
		m.timing = txn.DefaultTiming()
		m.timing.BusyPause = 1
	}

	faults := []float64{0, .02, .1, .3}[roll.Below(4)]
	brokers := []string{"a", "b"}[:1+roll.Below(2)]
	cuts, cutsPower := powerCuts.in(seed)
	m.cluster = broker.New(w, broker.Config{
		Timing:          m.timing,
		Brokers:         brokers,
		Queues:          2,
		CheckAfter:      roll.Between(500*time.Millisecond, 3*time.Second),
		CheckInterval:   roll.Between(300*time.Millisecond, 1500*time.Millisecond),
		MaxChecks:       1 + roll.Below(6),
		OpBatchInterval: roll.Within(2 * time.Second),
		IndexLag:        roll.Within(50 * time.Millisecond),
		NoIndex:         roll.Chance(.03),
		SyncFlush:       cuts.Chance(.5),
		FaultRate:       faults,
	}, m.judge)

	config := database.Config{
		Timing:       m.timing,
		Skew:         roll.Between(-5*time.Minute, 5*time.Minute),
		FaultRate:    faults / 2,
		MaxLocalTime: roll.Within(30 * time.Millisecond),
		SlowRate:     []float64{0, .1, .3}[roll.Below(3)],
	}
	if cutsPower && cuts.Chance(.5) {
		config.SlowRate = .6 // so that local transactions outlast the cut
	}
	if own, ok := repairs.in(seed); ok {
		config.Skew = 0 // the model's rows have their times from the processes
		m.addConsumers(own)
	}
	m.database = database.New(w, config, m.judge)
	m.database.KnowIncarnations(m.cluster.Incarnations())

	for range 1 + roll.Below(3) {
		m.processes = append(m.processes, m.start())
	}

	m.scheduleRequests()
	if publishes {
		m.schedulePublishers(publishers)
	}
	if cutsPower {
		m.schedulePowerCut(cuts, brokers)
	}
	m.scheduleFaults(brokers, cutsPower)

	return m.finish()
}

// request is a simulated POST of a transaction.
type request struct {
	number    string
	sender    string // the client that sends it, possibly several times
	id        string
	kind      string
	key       string
	payload   string
	mayDiffer bool // another request may have the same id and a different content
}

// scheduleRequests schedules the clients' requests for up to five transactions.
func (m *model) scheduleRequests() {
	keys := 1 + m.roll.Below(2)
	kind := m.kinds[m.roll.Below(len(m.kinds))]
	mixed := m.roll.Chance(.3)

	for i := range 1 + m.roll.Below(5) {
		id := "t" + strconv.Itoa(i)
		if mixed {
			kind = m.kinds[m.roll.Below(len(m.kinds))]
		}
		r := request{id: id, kind: kind.Name, key: "k" + strconv.Itoa(m.roll.Below(keys)), payload: strconv.Itoa(i)}
		if m.roll.Chance(.1) {
			r.payload = database.Refused
		}

		twice := m.roll.Chance(.4)
		differs := m.roll.Chance(.2)
		r.mayDiffer = twice && differs
		at := m.roll.Within(500 * time.Millisecond)
		m.send(r, at)

		if twice {
			again := r
			if differs {
				again.payload = strconv.Itoa(100 + i)
			}
			limits := []time.Duration{10 * time.Millisecond, time.Second, 10 * time.Second}
			m.send(again, at+m.roll.Within(limits[m.roll.Below(3)]))
		}

		if m.roll.Chance(.3) {
			m.get(id, at+m.roll.Within(2*time.Second))
		}
	}
}

// send lets a client send a request, and repeat it if the answer allows it.
func (m *model) send(r request, at time.Duration) {
	m.senders++
	r.sender = "client " + strconv.Itoa(m.senders)
	patience := m.roll.Below(3)
	hangUpAfter := time.Duration(0)
	if m.roll.Chance(.1) {
		hangUpAfter = m.roll.Within(3 * time.Second)
	}

	m.requests.Add(1)
	m.w.After(at, func() {
		defer m.requests.Done()
		for try := 0; ; try++ {
			again := m.try(r, hangUpAfter)
			if !again || try >= patience {
				return
			}
			time.Sleep(m.w.Roll(r.sender, "again", "").Within(3 * time.Second))
		}
	})
}

// try sends a request to a random process, and reports whether the client
// should repeat it. If hangUpAfter is positive, the client hangs up after that time.
func (m *model) try(r request, hangUpAfter time.Duration) (again bool) {
	m.mu.Lock()
	m.requestCount++
	r.number = strconv.Itoa(m.requestCount)
	m.mu.Unlock()

	p := m.pickProcess(r.sender)
	ctx := context.Background()
	if hangUpAfter > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hangUpAfter)
		defer cancel()
	}

	m.w.Trace("client", "request %s: %s %s, key %s, payload %s to %s",
		r.number, r.kind, r.id, r.key, r.payload, p.life.Name)
	type answer struct {
		t   *txn.Transaction
		err error
	}
	answers := make(chan answer, 1)
	go func() {
		t, err := p.service.Submit(context.WithValue(ctx, submitKey{}, true), txn.Request{
			Kind: r.kind, ID: r.id, ShardKey: r.key, Payload: []byte(r.payload), Traceparent: r.number,
		})
		answers <- answer{t, err}
	}()

	select {
	case <-p.life.Dead():
		return true
	case a := <-answers:
		if p.life.IsDead() {
			return true
		}

		m.judge.checkAnswer(&r, a.t, a.err)
		if a.err == nil && a.t.State == txn.StatePrepared {
			m.participate(r.id)
		}

		if a.err == nil {
			return a.t.State == txn.StateUnknown
		}
		retryable := []txn.Code{
			txn.CodeBrokerUnavailable, txn.CodeDatabaseUnavailable, txn.CodeConflict, txn.CodeOverloaded,
		}
		return slices.Contains(retryable, txn.CodeOf(a.err))
	}
}

// submitKey marks the context.Context of a POST, so that the broken stores of
// tests can tell a request from a check-back.
type submitKey struct{}

// get lets a client send a GET for a transaction.
func (m *model) get(id string, at time.Duration) {
	m.requests.Add(1)
	m.w.After(at, func() {
		defer m.requests.Done()
		p := m.pickProcess("get " + id)
		before := m.judge.isCommitted(id)

		answered := make(chan struct{})
		go func() {
			t, err := p.service.Get(context.Background(), id)
			if !p.life.IsDead() {
				m.judge.checkGet(id, before, t, err)
			}
			close(answered)
		}()

		select {
		case <-answered:
		case <-p.life.Dead():
		}
	})
}

// pickProcess picks a random process for the client's next request.
func (m *model) pickProcess(client string) *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.processes[m.w.Roll(client, "asks", "").Below(len(m.processes))]
}

// scheduleFaults injects up to three faults, for some seconds each. With
// cutsPower, a broker loses half messages only to power cuts, so that the judge
// knows which of the lost messages the broker asks about.
func (m *model) scheduleFaults(brokers []string, cutsPower bool) {
	for range m.roll.Below(4) {
		at := m.roll.Within(3 * time.Second)
		duration := m.roll.Within([]time.Duration{time.Second, 12 * time.Second}[m.roll.Below(2)])
		target := brokers[m.roll.Below(len(brokers))]
		index := m.roll.Below(len(m.processes))

		do := []func(){
			func() { m.kill(index, duration) },
			func() { m.kill(index, duration) }, // twice, to make it more likely
			func() { m.shutDown(index, duration) },
			func() {
				m.processAt(index).life.Stop(duration)
				m.w.Trace(m.processAt(index).life.Name, "is stopped for %v", duration)
			},
			func() {
				m.cluster.Stop(target, duration)
				m.w.Trace(target, "is stopped for %v", duration)
			},
			func() { m.crash(target, duration) },
			func() {
				m.cluster.FallBehind(target, duration)
				m.w.Trace(target, "has its index %v behind", duration)
			},
			func() { m.crashDatabase(duration / 4) },
			func() {
				if cutsPower {
					m.powerCut(target, duration)
					return
				}
				m.cluster.LoseHalves(target)
				m.w.Trace(target, "loses its half messages")
			},
			func() { m.removeQueue(txn.Queue{Broker: target, ID: 1}, 6*time.Second+duration) },
		}[m.roll.Below(10)]
		m.w.After(at, do)
	}
}

// removeQueue removes a queue in two steps: first producers stop writing to it, and
// later it is gone.
func (m *model) removeQueue(q txn.Queue, after time.Duration) {
	m.w.Trace(q.Broker, "takes no more for queue %s", q)
	m.cluster.Close(q)

	time.Sleep(after)
	m.w.Trace(q.Broker, "loses queue %s", q)
	m.cluster.Remove(q)
}

func (m *model) processAt(index int) *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.processes[index]
}

// kill kills a process, and later starts another one in its place.
func (m *model) kill(index int, after time.Duration) {
	p := m.processAt(index)
	if p.life.IsDead() {
		return
	}

	m.w.Trace(p.life.Name, "is killed")
	p.kill()

	time.Sleep(after)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.processes[index] = m.start()
}

// shutDown shuts a process down gracefully, like SIGTERM. Work that the process
// cannot finish in the given time is lost.
func (m *model) shutDown(index int, within time.Duration) {
	p := m.processAt(index)
	if p.life.IsDead() {
		return
	}

	m.w.Trace(p.life.Name, "is asked to end")
	p.stop()

	time.Sleep(within)
	m.kill(index, 0)
}

func (m *model) crash(target string, after time.Duration) {
	m.w.Trace(target, "crashes")
	if !m.cluster.Crash(target) {
		return
	}

	time.Sleep(after)
	m.cluster.Restart(target)
}

func (m *model) crashDatabase(after time.Duration) {
	m.w.Trace("database", "crashes")
	if !m.database.Crash() {
		return
	}

	time.Sleep(after)
	m.database.Restart()
}

// The simulated times of model.finish: when it ends the faults, when it gives up
// waiting, and how often it polls.
const (
	calmAfter    = 15 * time.Second
	patience     = 3 * time.Minute
	pollInterval = 500 * time.Millisecond
)

// finish waits until no request is running and no row is pending, and then checks
// the final state.
func (m *model) finish() Result {
	start := time.Now()
	m.requests.Wait()
	for !m.isIdle() && time.Since(start) < patience {
		time.Sleep(pollInterval)
		if time.Since(start) > calmAfter {
			m.w.Calm()
		}
	}

	rows := m.database.Rows()
	m.judge.checkParticipants(rows, m.parties, m.kinds[0].External.ExpiresAfter == longExpiry)
	if m.repair != nil {
		m.finishGroups()
	}
	violations := m.judge.checkEnd(rows, m.cluster.Undecided(), time.Since(start)-calmAfter)
	took := time.Since(start)

	for _, p := range m.processes {
		p.stop()
	}
	m.w.End()
	time.Sleep(time.Minute) // let the remaining goroutines return

	return Result{Violations: violations, Trace: m.w.Lines(), Committed: len(m.judge.committed), Took: took}
}

func (m *model) isIdle() bool {
	if m.repair != nil && !m.database.HasCompared(m.cluster.Incarnations()) {
		return false
	}
	return m.w.InFlight() == 0 && m.cluster.Undecided() == 0 &&
		!slices.ContainsFunc(m.database.Rows(), func(r database.Row) bool {
			return r.Delivery == txn.DeliveryPending || r.State == txn.StatePrepared
		})
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

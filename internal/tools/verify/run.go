package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Stack has the addresses of the service, the database and the RocketMQ to check.
type Stack struct {
	URLs        []string    // base URLs of the replicas
	Header      http.Header // added to each request, for example with a key
	DatabaseURL string      // empty: rows are read with GET
	Broker      Broker
}

// Options are the options of a run.
type Options struct {
	// Journal is the file to write. It must not exist. If it is empty, the
	// journal is a temporary file, which Close removes unless KeepJournal was
	// called.
	Journal string
	// Settle limits each wait of the check: for pending rows, for requests in
	// flight, and for a database, broker or replica that does not answer.
	// Run.Check then goes on, and reports what it could not compare as
	// unproven. The default is 2 min.
	Settle time.Duration
	// Linger is the time between the last answer and the reading of the topics.
	// Duplicates can appear late, because brokers with default settings send
	// check-backs after 6 to 36 s.
	Linger time.Duration
	// Logger logs the progress; nil: no log.
	Logger *slog.Logger
	// Begun is called when the load begins a transaction of the kind, or has
	// published a message (the kind is then [Published]). The load calls ended
	// when it has finished or given up that work. Begun may be nil.
	Begun func(kind string) (ended func())
	// Excuses are for programs that cause faults.
	Excuses Excuses
}

func (o *Options) begin(kind string) (ended func()) {
	if o.Begun == nil {
		return func() {}
	}
	return o.Begun(kind)
}

// Run is a load and its check.
type Run struct {
	stack   Stack
	load    Load
	options Options
	log     *slog.Logger

	header          *header
	plan            *plan
	journal         *journal
	path            string // of the journal's file
	tempJournal     bool
	journalComplete bool // false: the journal that was read ends within an event

	targets      *targets
	client       *client
	scraper      *scraper
	driver       *driver
	latency      []*histogram // of answers "committed", by kind
	topics       *topicReader
	db           *database
	checked      bool
	cpu          time.Duration // CPU time of the load
	lastAnswerAt time.Time
	notes        []string
}

// startTimeout is how long Start waits for the stack.
const startTimeout = 10 * time.Second

// Start prepares a load: it reads the service's kinds, and records the ends of
// the topics. An error means that the stack or the load cannot be used.
func Start(ctx context.Context, stack Stack, load Load, options Options) (*Run, error) {
	now := time.Now()
	load.Kinds = slices.Clone(load.Kinds)
	load.setDefaults(now)
	if err := load.validate(); err != nil {
		return nil, err
	}

	return openOrClose(newRun(stack, load, options), func(r *Run) error { return r.start(ctx, now) })
}

// openOrClose opens the run, and closes it if that fails.
func openOrClose(r *Run, open func(*Run) error) (*Run, error) {
	if err := open(r); err != nil {
		_ = r.Close()
		return nil, err
	}
	return r, nil
}

func (r *Run) start(ctx context.Context, now time.Time) (err error) {
	load := &r.load
	r.targets, err = newTargets(r.stack.URLs, load.Concurrency)
	if err != nil {
		return err
	}
	r.client = newClient(r.stack.Header, load.RequestTimeout, load.Concurrency)

	h := &header{
		Run:          load.Run,
		Seed:         load.Seed,
		Started:      now,
		Keys:         load.Keys,
		Distribution: load.Distribution,
		Shares:       load.Shares,
		Count:        load.Count,
		Rate:         load.Rate,
		Concurrency:  load.Concurrency,
	}
	h.Kinds, h.LeftOut, err = r.fetchKinds(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(h.Kinds, func(k Kind) bool { return k.needsAnchors() }) {
		h.Anchors = anchorCount
	}
	if err := r.setHeader(h); err != nil {
		return err
	}

	if err := r.connect(ctx); err != nil {
		return err
	}

	h.Starts, err = r.topics.starts(ctx)
	if err != nil {
		return err
	}
	r.topics.seek(h.Starts)

	return r.openJournal(ctx)
}

// openJournal creates the journal, and everything that uses it.
func (r *Run) openJournal(ctx context.Context) (err error) {
	r.path = r.options.Journal
	if r.path == "" {
		r.path = filepath.Join(os.TempDir(), "txsvc-verify-"+r.header.Run+".journal")
	}

	r.journal, err = createJournal(r.path, r.header)
	if err != nil {
		return err
	}
	r.tempJournal = r.options.Journal == ""

	r.scraper = &scraper{client: r.client, targets: r.targets, journal: r.journal, last: make(map[string]float64)}
	r.scraper.scrape(ctx)

	r.driver = &driver{
		plan:    r.plan,
		load:    &r.load,
		client:  r.client,
		targets: r.targets,
		journal: r.journal,
		latency: r.latency,
		begin:   r.options.begin,
	}

	return nil
}

func newRun(stack Stack, load Load, options Options) *Run {
	setDefault(&options.Settle, 2*time.Minute)
	if options.Logger == nil {
		options.Logger = slog.New(slog.DiscardHandler)
	}

	return &Run{stack: stack, load: load, options: options, log: options.Logger, journalComplete: true}
}

func (r *Run) setHeader(h *header) (err error) {
	r.header = h
	for range h.Kinds {
		r.latency = append(r.latency, new(histogram))
	}

	r.plan, err = newPlan(h)
	if err != nil {
		return err
	}

	if r.client != nil {
		r.client.plan = r.plan
	}
	return nil
}

// fetchKinds reads the kinds of the service, and chooses those of the load.
func (r *Run) fetchKinds(ctx context.Context) ([]Kind, []string, error) {
	var served struct {
		Items []servedKind `json:"items"`
	}

	err := retry(ctx, startTimeout, func(ctx context.Context) error {
		text, err := r.client.fetch(ctx, r.targets.pick().url+"/v1/kinds")
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &served)
	})
	if err != nil {
		return nil, nil, fmt.Errorf("asking the service for its kinds: %w", err)
	}

	return chooseKinds(served.Items, r.load.Kinds, r.load.AllKinds)
}

// connect connects to the database and the brokers.
func (r *Run) connect(ctx context.Context) (err error) {
	if r.stack.DatabaseURL != "" {
		r.db, err = openDatabase(ctx, r.stack.DatabaseURL, r.plan.prefix, r.options.Settle)
		if err != nil {
			return err
		}

		if err := r.checkTables(ctx); err != nil {
			return err
		}
	}

	var topics []string
	for _, k := range r.plan.kinds {
		topics = append(topics, k.Topic)
	}
	slices.Sort(topics)

	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	r.topics, err = openTopics(starting, r.stack.Broker, slices.Compact(topics), r.options.Settle)
	return err
}

// checkTables checks that the kinds' business tables exist. A missing one is
// an error, unless it is the default of a shipped kind: that table is left out
// of the comparison.
func (r *Run) checkTables(ctx context.Context) error {
	for i := range r.plan.kinds {
		k := &r.plan.kinds[i]
		if k.Table == "" {
			continue
		}

		exists, err := r.db.hasTable(ctx, k.Table)
		switch {
		case err != nil:
			return fmt.Errorf("kind %s: %w", k.Name, err)
		case exists:
		case k.Table == shippedKinds[k.Name].Table:
			k.Table = ""
		default:
			return fmt.Errorf("kind %s: the database has no table %s with a column id of type text", k.Name, k.Table)
		}
	}

	return nil
}

// Open reads the journal of an earlier run, so that Check can check it again.
// The stack may have no URLs. Then facts that only the service knows stay
// unproved.
func Open(ctx context.Context, stack Stack, journal string, options Options) (*Run, error) {
	r := newRun(stack, Load{Concurrency: 16, RequestTimeout: 15 * time.Second}, options)
	return openOrClose(r, func(r *Run) error { return r.open(ctx, journal) })
}

func (r *Run) open(ctx context.Context, journal string) (err error) {
	r.path = journal
	r.journal = newJournal()

	if len(r.stack.URLs) > 0 {
		r.targets, err = newTargets(r.stack.URLs, r.load.Concurrency)
		if err != nil {
			return err
		}
		r.client = newClient(r.stack.Header, r.load.RequestTimeout, r.load.Concurrency)
	}

	r.journalComplete, err = readJournal(journal, r.setHeader, func(e *event) {
		r.journal.apply(e)
		r.lastAnswerAt = e.at
		if a := &e.answer; e.kind == eventAnswer && a.Class == Committed && a.Purpose == Post {
			r.latency[r.plan.transaction(e.number).kind].add(a.Latency)
		}
	})
	if err != nil {
		return err
	}

	if err := r.connect(ctx); err != nil {
		return err
	}
	r.topics.seek(r.header.Starts)

	return nil
}

// ID returns the name of the run, which is a part of every id.
func (r *Run) ID() string { return r.header.Run }

// Prefix returns the text with which all ids of the run begin.
func (r *Run) Prefix() string { return r.plan.prefix }

// Journal returns the name of the journal's file.
func (r *Run) Journal() string { return r.path }

// SetURLs replaces the base URLs of the replicas. It may be called during a load.
func (r *Run) SetURLs(urls []string) error { return r.targets.set(urls) }

// Progress counts what a load has done so far.
type Progress struct {
	Done      uint32 // finished transactions
	Requests  uint64
	Committed uint64 // answers "committed"
	Failed    uint64 // requests without an answer, or with a 5xx
}

// Progress returns the current progress. It may be called at any time.
func (r *Run) Progress() Progress {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()

	p := Progress{}
	if r.driver != nil {
		p.Done = r.driver.ended.Load()
	}

	for _, purpose := range purposes {
		p.Requests += r.journal.tally.Requests[purpose]
	}

	answers := &r.journal.tally.Answers[Post]
	p.Committed = answers[Committed]
	for _, c := range []Class{
		BrokerUnavailable, DatabaseUnavailable, Overloaded, Internal, OtherStatus, NotSent, Broken, TimedOut,
	} {
		p.Failed += answers[c]
	}

	return p
}

// flushInterval is the interval at which the journal is flushed. If this process
// dies, only the events since then are lost.
const flushInterval = time.Second

// Load posts transactions until the load's count or duration is reached, or ctx
// ends. Then it finishes those that have begun. An error means that the service
// refuses the requests as wrong, or that the journal could not be written. The
// transactions that were posted can still be checked.
func (r *Run) Load(ctx context.Context) error {
	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	var loops sync.WaitGroup
	loops.Go(func() { pause.Later(background, scrapeInterval, r.scraper.scrape) })
	// The final flush returns the same error.
	loops.Go(func() { pause.Later(background, flushInterval, func(context.Context) { _ = r.journal.flush() }) })

	begin := time.Now()
	cpu := cpuTime()
	err := r.driver.run(ctx)
	r.cpu = cpuTime() - cpu
	r.journal.recordEnd(time.Since(begin))
	r.lastAnswerAt = time.Now()

	stop()
	loops.Wait()
	return errors.Join(err, r.journal.flush())
}

// KeepJournal makes Close keep the journal's file.
func (r *Run) KeepJournal() { r.tempJournal = false }

// Close closes the journal and all connections.
func (r *Run) Close() (err error) {
	if r.journal != nil {
		err = r.journal.close()
	}

	if r.topics != nil {
		r.topics.close()
	}
	if r.db != nil {
		r.db.close()
	}
	if r.client != nil {
		r.client.close()
	}

	if r.tempJournal && r.path != "" {
		err = errors.Join(err, os.Remove(r.path))
	}

	return err
}

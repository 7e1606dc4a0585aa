package database

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// Config has the settings of a database.
type Config struct {
	Timing       txn.Timing
	Skew         time.Duration // how far the database's clock is ahead of the service's
	FaultRate    float64       // the share of statements with a fault
	MaxLocalTime time.Duration // the longest time of a local transaction, without waiting for locks
	SlowRate     float64       // the share of local transactions that take as long as their timeout, or longer
}

// Observer is notified at the moment when a row changes. Delivered is called when
// an explicit row gets its delivered mark, or when the watermark passes a
// tracked row.
type Observer interface {
	Committed(r Row)
	Delivered(r Row)
	Routed(r Row) // a published message is about to be sent to r.Route, or gets a row with it
	Rerouted(r Row)
	Released(r Row)   // the row has moved to the outbox, and says that its message was never sent
	RolledBack(r Row) // a prepared row was rolled back
}

// Bugs has bugs that a test can turn on, to see whether the model finds them.
type Bugs struct {
	Fence      bool // a fenced attempt can replace an abandoned row
	Lease      bool // rows are claimed although somebody holds their lease
	FirstLease bool // the row of a request begins without a lease
	Gaps       bool // claims of an ordered key skip rows that cannot be claimed
	Ahead      bool // a row is claimed although others are before it in its key
	KeyLock    bool // sequence numbers are assigned without the key's lock
	Adopt      bool // rows are adopted although their first lease has not ended and their process is alive
	Ceiling    bool // rows beyond the ceiling are tracked
	Twice      bool // a row that was rolled back can be decided again
	Early      bool // rows expire too early
	Mark       bool // rows are tracked although the watermark has passed them
	Exceptions bool // the exceptions of a dead process are not adopted
	Doubt      bool // the service relies on rows that a crash can still undo
	Token      bool // published messages are taken although another process has taken some since they were read
	Unsent     bool // the published messages that a dead process was sending count as not sent
	Overtake   bool // ordered rows do not wait for published messages
}

// Row is a row of txsvc.transactions or txsvc.published. A tracked row always
// says that its message is pending, even if the watermark of its process says
// that the message is visible.
type Row struct {
	txn.Transaction
	Tracked  bool
	Message  txn.Message
	Half     txn.Half // the attempt's half message; if Outbox is set, its offsets are txn.NoHalf
	Fenced   []string
	Outbox   bool
	Seq      int64
	Epoch    int64
	Attempts int
	ResentAt time.Time
	DueAt    time.Time // when a prepared row can next be claimed, to ask its participant or to expire it
	AskedAt  time.Time // when the participant was last asked
	Asked    int       // how many times the participant was asked
	// When the row was prepared, by the database's clock.
	PreparedAt time.Time
	ExpiryRule txn.ExpiryRule
	// When the lease ends, by the database's clock; zero: none. A tracked row
	// is leased to its process.
	Lease time.Time
}

// Database is the server. It is safe for concurrent use.
type Database struct {
	w        *world.World
	config   Config
	observer Observer
	bugs     Bugs

	mu            sync.Mutex
	rows          map[string]*Row
	lastSeq       int64
	era           *era
	down          bool
	producers     map[string]producer // by the prefix of the process's UNIQ_KEYs
	listeners     map[*Store]func()
	undoLog       []func() // undo functions for writes that are not on the disk yet; Crash calls them
	unflushedRows []Row    // rows that others can see before they are on the disk

	brokers map[string]txn.KnownBroker
	losses  []*lossRow

	topics    map[string]txn.DeclaredTopic
	published map[int64]*Row // txsvc.published, by sequence number, which is in Row.Seq
	senders   map[string]sender
	token     int64         // the last token of a sender
	changed   chan struct{} // closed and replaced when published or senders change
}

// era is the time between two crashes. Locks end with it.
type era struct {
	ended    chan struct{}
	keys     map[string]*lock // by id: held by open transactions that have written the row
	keyLocks map[string]*lock // by topic and shard key
}

// lock is a held lock with its waiters, which get it in the order of their arrival.
type lock struct{ waiting []chan struct{} }

func newEra() *era {
	return &era{ended: make(chan struct{}), keys: make(map[string]*lock), keyLocks: make(map[string]*lock)}
}

func (e *era) isOver() bool {
	select {
	case <-e.ended:
		return true
	default:
		return false
	}
}

// New returns an empty database.
func New(w *world.World, config Config, observer Observer) *Database {
	d := &Database{
		w:         w,
		config:    config,
		observer:  observer,
		rows:      make(map[string]*Row),
		era:       newEra(),
		brokers:   make(map[string]txn.KnownBroker),
		producers: make(map[string]producer),
		listeners: make(map[*Store]func()),
		topics:    make(map[string]txn.DeclaredTopic),
		published: make(map[int64]*Row),
		senders:   make(map[string]sender),
		changed:   make(chan struct{}),
	}

	return d
}

var (
	errCrashed = errors.New("the database crashed")
	errTimeout = errors.New("it took too long")
	errTaken   = errors.New("the id has a row")
	errFenced  = errors.New("the id's row cannot be replaced")
)

// Bugs returns the switches that turn on deliberate bugs. Set them before the
// database is used.
func (d *Database) Bugs() *Bugs { return &d.bugs }

// now returns the time of the database's clock, like clock_timestamp.
func (d *Database) now() time.Time { return time.Now().Add(d.config.Skew) }

// onOwnClock converts a time of the processes' clock to the database's clock.
func (d *Database) onOwnClock(t time.Time) time.Time { return t.Add(d.config.Skew) }

// stamp returns the database's time with the precision of a column.
func (d *Database) stamp() time.Time { return d.now().UTC().Truncate(time.Microsecond) }

// acquire takes the lock for the key. It returns errTimeout after the duration
// wait, or errCrashed if the server crashes.
func (d *Database) acquire(e *era, locks map[string]*lock, key string, wait time.Duration) error {
	d.mu.Lock()
	if e.isOver() {
		d.mu.Unlock()
		return errCrashed
	}

	isPending := locks[key]
	if isPending == nil {
		locks[key] = &lock{}
		d.mu.Unlock()
		return nil
	}

	granted := make(chan struct{})
	isPending.waiting = append(isPending.waiting, granted)
	d.mu.Unlock()

	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-granted:
		return nil
	case <-e.ended:
		return errCrashed
	case <-timer.C:
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.Index(isPending.waiting, granted)
	if i < 0 {
		return nil
	}

	isPending.waiting = slices.Delete(isPending.waiting, i, i+1)
	return errTimeout
}

// release passes the lock to its first waiter, or frees it. The caller holds
// the mutex.
func release(locks map[string]*lock, key string) {
	isPending := locks[key]
	if len(isPending.waiting) == 0 {
		delete(locks, key)
		return
	}

	close(isPending.waiting[0])
	isPending.waiting = isPending.waiting[1:]
}

// Crash kills the server. It rolls back everything that has not committed, and
// loses delivered marks that were not flushed. It returns false if the server
// was down.
func (d *Database) Crash() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.down {
		return false
	}
	d.down = true
	close(d.era.ended)

	for _, undo := range slices.Backward(d.undoLog) {
		undo()
	}
	d.undoLog = nil
	d.unflushedRows = nil

	return true
}

// Restart starts the server again.
func (d *Database) Restart() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.down = false
	d.era = newEra()
	d.w.Trace("database", "starts again")
}

// Rows returns all transactions, sorted by id, with the state of their
// messages, and then the published messages that wait.
func (d *Database) Rows() []Row {
	d.mu.Lock()
	defer d.mu.Unlock()

	rows := make([]Row, 0, len(d.rows))
	for _, r := range d.sortedRows() {
		row := *r
		row.Transaction = d.read(r)
		rows = append(rows, row)
	}

	for _, topic := range sortedKeys(d.topics) {
		for _, r := range d.publishedIn(topic) {
			rows = append(rows, *r)
		}
	}

	return rows
}

// find returns the row with the id from either table, or nil. The caller holds
// the mutex.
func (d *Database) find(id string) *Row {
	for _, r := range d.published {
		if r.ID == id {
			return r
		}
	}
	return d.rows[id]
}

// sortedRows returns the rows sorted by id. The caller holds the mutex.
func (d *Database) sortedRows() []*Row {
	rows := make([]*Row, 0, len(d.rows))
	for _, r := range d.rows {
		rows = append(rows, r)
	}

	slices.SortFunc(rows, func(a, b *Row) int { return strings.Compare(a.ID, b.ID) })
	return rows
}

// isExplicitPending reports whether the row is explicit and its message is pending.
// Row.isPending is the same, but includes tracked rows.
func (r *Row) isExplicitPending() bool { return r.isPending() && !r.Tracked }

func (r *Row) isPending() bool { return r.Delivery == txn.DeliveryPending }

// isWaiting reports whether the row is explicit, pending and not parked.
func (r *Row) isWaiting() bool { return r.isExplicitPending() && !r.Parked }

// storedHalf returns the half message as a holder of the row's lease gets it.
func (r *Row) storedHalf() txn.Half {
	return txn.Half{
		UniqKey:         r.MessageID,
		Broker:          r.Route.Queue.Broker,
		Topic:           r.Topic,
		CommitLogOffset: r.Half.CommitLogOffset,
		QueueOffset:     r.Half.QueueOffset,
		FromCheck:       true,
	}
}

// isPendingInKey reports whether the row is pending and ordered, with this topic and
// shard key.
func (r *Row) isPendingInKey(topic, shardKey string) bool {
	return r.Ordered && r.isExplicitPending() && r.Topic == topic && r.ShardKey == shardKey
}

// isDue reports whether a pending row can be delivered. The caller holds the mutex.
func (d *Database) isDue(r *Row) bool { return r.isExplicitPending() && d.isClaimable(r) }

// headStart is how long polls leave a new row of the ordered outbox to its writer.
const headStart = 250 * time.Millisecond

// needsPoll reports whether the row makes a poll search for groups. The caller holds
// the mutex.
func (d *Database) needsPoll(r *Row) bool {
	return d.isDue(r) && !d.hasHeadStart(r)
}

func (d *Database) hasHeadStart(r *Row) bool {
	return r.Ordered && r.Outbox && r.Attempts == 0 && d.now().Sub(r.Lease) < headStart
}

// isLeftToWriter reports whether the ordered row is new, and a process works on it.
func (d *Database) isLeftToWriter(r *Row) bool {
	return r.Ordered && d.now().Sub(r.DecidedAt) < headStart && !d.needsPoll(r)
}

// isClaimable reports whether the row is pending, not parked, and not leased. The
// caller holds the mutex.
func (d *Database) isClaimable(r *Row) bool {
	return r.isPending() && !r.Parked && (d.bugs.Lease || !r.Lease.After(d.now()))
}

// rowsAhead returns the pending rows and the published messages that are before
// this row in its key.
func (d *Database) rowsAhead(r *Row) (before []*Row) {
	add := func(other *Row) {
		if other.isPendingInKey(r.Topic, r.ShardKey) && other.Seq < r.Seq {
			before = append(before, other)
		}
	}

	for _, other := range d.rows {
		add(other)
	}
	if !d.bugs.Overtake {
		for _, other := range d.published {
			add(other)
		}
	}

	slices.SortFunc(before, func(a, b *Row) int { return int(a.Seq - b.Seq) })
	return before
}

// flush records that all earlier writes are on the disk. The caller holds the mutex.
func (d *Database) flush() {
	unflushedRows := d.unflushedRows
	d.undoLog = nil
	d.unflushedRows = nil

	for i := range unflushedRows {
		d.reportDurable(&unflushedRows[i])
	}
}

// reportDurable tells the observer about a committed row that no crash can undo
// any more.
func (d *Database) reportDurable(r *Row) {
	d.observer.Committed(*r)
	if r.Tracked && d.isVisible(r) {
		d.observer.Delivered(*r)
	}
}

// isUnflushed reports whether a crash can still undo the row with this id. The
// caller holds the mutex.
func (d *Database) isUnflushed(id string) bool {
	return slices.ContainsFunc(d.unflushedRows, func(r Row) bool { return r.ID == id })
}

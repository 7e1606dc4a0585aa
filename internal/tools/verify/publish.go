package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// Published is the kind of messages that are published in SQL.
const Published = "txsvc.publish"

// PublishLoad describes sessions that publish messages in SQL with txsvc.publish.
type PublishLoad struct {
	Run      string // part of every body
	Seed     uint64
	Sessions int
	Count    int           // transactions; 0: as many as Duration allows
	Duration time.Duration // 0: until Count is reached
	Keys     int
	Topics   []string // nil: all topics that the database knows
	// Some messages come from nested triggers; the sessions need the right to
	// create temporary objects.
	Triggers bool
	// Schedules makes a quarter of the messages scheduled ones. Half of those get a
	// cancellation that races their time.
	Schedules bool
	// OpenFor is how long a transaction stays open after it has published, on
	// average. It limits the rate of a session.
	OpenFor time.Duration
	// KeysMove says that brokers may be declared gone, so that an ordered key
	// may continue in another queue.
	KeysMove bool
}

// publication is what a session knows about one message. Its Line comes from
// publisher.sequence, while the session holds the lock of an ordered key.
type publication struct {
	Entry
	body       string
	xid        string // PostgreSQL's id of the publishing transaction
	state      messageState
	mayBeTwice bool // its broker was declared gone, and the service has announced a possible copy there

	deliverAt    time.Time // zero: the message is not scheduled
	seemsEarly   bool      // the broker has stored it before deliverAt, on the broker's clock
	cancellation cancellation
}

type messageState int

const (
	messageUnknown    messageState = iota // the database did not answer COMMIT, or no standby has confirmed it
	messageCommitted                      // the message has to become visible
	messageRolledBack                     // the message must not become visible
)

// publisher is one load and its check.
type publisher struct {
	stack      Stack
	load       PublishLoad
	options    Options
	ordered    map[string]bool // by topic
	topicNames []string
	sequence   atomic.Int64 // orders messages without a clock, because clocks may jump
	toCancel   chan *publication

	mu           sync.Mutex
	publications map[string]*publication // by body
	begun        int

	unexpected []*publication // visible messages whose body or id no session has published
}

// Publish opens sessions that publish messages to all topics that the database
// knows, with rollbacks and savepoints. Then it compares the committed messages
// with those that consumers see. When ctx ends, the load ends, and Publish
// checks what was published until then.
func Publish(ctx context.Context, stack Stack, load PublishLoad, options Options) (*PublishReport, error) {
	setDefault(&options.Settle, 2*time.Minute)
	p := &publisher{
		stack:        stack,
		load:         load,
		options:      options,
		ordered:      make(map[string]bool),
		publications: make(map[string]*publication),
	}

	if err := p.readTopics(ctx); err != nil {
		return nil, err
	}

	topics, err := followTopics(ctx, stack.Broker, p.topicNames, options.Settle)
	if err != nil {
		return nil, err
	}
	defer topics.close()

	p.drive(ctx)
	return p.check(context.WithoutCancel(ctx), topics)
}

func (p *publisher) connect(ctx context.Context) (*pgx.Conn, error) {
	config, err := pgurl.Parse(p.stack.DatabaseURL)
	if err != nil {
		return nil, err
	}

	config.ConnConfig.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.SeverityUnlocalized == "WARNING" {
			conn.CustomData()[warnedKey] = true
		}
	}

	return pgx.ConnectConfig(ctx, config.ConnConfig)
}

// warnedKey marks a connection that has got a warning. If its wait for a standby
// is cancelled, COMMIT succeeds with a warning, and a failover can still undo
// the transaction.
const warnedKey = "warned"

func (p *publisher) readTopics(ctx context.Context) error {
	conn, err := p.connect(ctx)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

	rows, err := conn.Query(ctx, `SELECT name, ordered FROM txsvc.topics
		WHERE $1::text[] IS NULL OR name = ANY ($1) ORDER BY name`, p.load.Topics)
	if err != nil {
		return fmt.Errorf("reading the topics: %w", err)
	}

	var name string
	var ordered bool
	_, err = pgx.ForEachRow(rows, []any{&name, &ordered}, func() error {
		p.topicNames = append(p.topicNames, name)
		p.ordered[name] = ordered
		return nil
	})
	if err == nil && len(p.topicNames) == 0 {
		err = errors.New("the database knows no topic: start txsvc with a configuration that has topics")
	}

	return err
}

// drive publishes until the load is complete.
func (p *publisher) drive(ctx context.Context) {
	if p.load.Duration > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.load.Duration)
		defer cancel()
	}

	p.toCancel = make(chan *publication, maxCancellations)
	var canceller sync.WaitGroup
	canceller.Go(func() { p.cancelAll(context.WithoutCancel(ctx)) })
	defer canceller.Wait()
	defer close(p.toCancel)

	var wg sync.WaitGroup
	for session := range p.load.Sessions {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(p.load.Seed, uint64(session))) //nolint:gosec // it only makes test data
			p.runSession(ctx, r)
		})
	}
	wg.Wait()
}

// next returns the number of the next transaction, or false if there is none.
func (p *publisher) next() (int, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.begun++
	return p.begun, p.load.Count == 0 || p.begun <= p.load.Count
}

// createTriggersSQL is SQL that sets up nested triggers: an insert into the view
// "outside" inserts into "inside", whose trigger publishes.
const createTriggersSQL = `CREATE TEMP VIEW outside AS SELECT '' AS id, '' AS topic, '' AS key, '' AS body;
	CREATE TEMP VIEW inside AS TABLE outside;
	CREATE FUNCTION pg_temp.pass() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN INSERT INTO inside VALUES (NEW.*) RETURNING id INTO NEW.id; RETURN NEW; END';
	CREATE FUNCTION pg_temp.publish() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN NEW.id := txsvc.publish(NEW.topic, NEW.key, NEW.body); RETURN NEW; END';
	CREATE TRIGGER pass INSTEAD OF INSERT ON outside FOR EACH ROW EXECUTE FUNCTION pg_temp.pass();
	CREATE TRIGGER publish INSTEAD OF INSERT ON inside FOR EACH ROW EXECUTE FUNCTION pg_temp.publish()`

// The two ways to publish a message.
const (
	publishDirectly  = `SELECT id, pg_current_xact_id()::text FROM txsvc.publish($1, $2, $3::text) AS id`
	publishByTrigger = `INSERT INTO outside VALUES (NULL, $1, $2, $3) RETURNING id, pg_current_xact_id()::text`
)

// open returns the connection of a session that publishes.
func (p *publisher) open(ctx context.Context) (*pgx.Conn, error) {
	conn, err := p.connect(ctx)
	if err != nil || !p.load.Triggers {
		return conn, err
	}

	if _, err := conn.Exec(ctx, createTriggersSQL); err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return conn, nil
}

func (p *publisher) runSession(ctx context.Context, r *rand.Rand) {
	detached := context.WithoutCancel(ctx) // lets a running transaction finish after ctx ends

	var conn *pgx.Conn
	defer func() {
		if conn != nil {
			_ = conn.Close(detached)
		}
	}()

	for ctx.Err() == nil {
		if conn == nil || conn.IsClosed() {
			var err error
			conn, err = p.open(ctx)
			if err != nil {
				pause.For(ctx, 100*time.Millisecond)
				continue
			}
		}

		n, more := p.next()
		if !more {
			return
		}

		txCtx, cancel := context.WithTimeout(detached, 20*time.Second)
		p.runTransaction(txCtx, conn, n, r)
		cancel()
	}
}

// runTransaction publishes up to three messages. At random, it rolls back the
// whole transaction, or single messages to a savepoint.
func (p *publisher) runTransaction(ctx context.Context, conn *pgx.Conn, n int, r *rand.Rand) {
	var publications []*publication
	end := func(state messageState) {
		for _, m := range publications {
			if m.state == messageUnknown {
				m.state = state
			}
		}
	}

	tx, err := conn.Begin(ctx)
	if err != nil {
		_ = conn.Close(ctx)
		return
	}

	var openFor time.Duration
	if p.load.OpenFor > 0 {
		openFor = pause.Jitter(p.load.OpenFor)
	}

	planned := make([]*publication, 1+r.IntN(3))
	for i := range planned {
		planned[i] = &publication{
			Entry: Entry{Topic: p.topicNames[r.IntN(len(p.topicNames))], Key: fmt.Sprint("key-", r.IntN(p.load.Keys))},
		}
	}
	// All sessions lock ordered keys in the same order, because each deadlock
	// would stop the load for a second.
	slices.SortFunc(planned, func(a, b *publication) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Key, b.Key))
	})

	for i, m := range planned {
		m.body = fmt.Sprintf("%s/%d/%d", p.load.Run, n, i)
		sql := publishDirectly
		rollBack := r.IntN(8) == 0
		if p.load.Triggers && r.IntN(4) == 0 {
			sql = publishByTrigger
		}
		if p.load.Schedules && r.IntN(4) == 0 {
			sql = scheduleDirectly
			m.deliverAt = dueTime(openFor, r)
		}

		err = p.publish(ctx, tx, m, sql, rollBack)
		if err != nil {
			break
		}

		p.mu.Lock()
		p.publications[m.body] = m
		p.mu.Unlock()
		publications = append(publications, m)

		ended := p.options.begin(Published)
		defer ended()
	}

	if err == nil && openFor > 0 {
		pause.For(ctx, openFor)
	}

	switch {
	case err != nil || r.IntN(8) == 0: // roll back after an error, and one in eight transactions on purpose
		end(messageRolledBack)
		if tx.Rollback(ctx) != nil {
			_ = conn.Close(ctx)
		}
	case tx.Commit(ctx) == nil && conn.PgConn().CustomData()[warnedKey] == nil:
		end(messageCommitted)
		p.raceCancellations(publications, r)
	default:
		_ = conn.Close(ctx)
	}
}

func (p *publisher) publish(ctx context.Context, tx pgx.Tx, m *publication, sql string, rollBack bool) error {
	if rollBack {
		if _, err := tx.Exec(ctx, `SAVEPOINT s`); err != nil {
			return err
		}
	}

	args := []any{m.Topic, m.Key, m.body}
	if m.isScheduled() {
		args = append(args, m.deliverAt)
	}
	err := tx.QueryRow(ctx, sql, args...).Scan(&m.ID, &m.xid)
	m.Line = p.sequence.Add(1)

	if err == nil && rollBack {
		m.state = messageRolledBack
		_, err = tx.Exec(ctx, `ROLLBACK TO s`)
	}

	return err
}

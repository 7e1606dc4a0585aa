package faults

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// Sweep is the final count over all rounds, without package verify. It reads
// each topic from its beginning, and compares the messages with the business
// tables and the service's rows. It is the only check of external kinds,
// further messages and the shop. For the other ways, it also sees messages that
// became visible after their round was checked.
type Sweep struct {
	Committed int `json:"committed"` // messages
	Visible   int `json:"visible"`
	// Missing messages of a way without repair that were visible in a lost part
	// of a log, or whose half message a broker has given up; no violation.
	CutOff    int `json:"cut_off"`
	Back      int `json:"back"`       // messages that were visible in a lost part of a log, and are visible again
	SentAgain int `json:"sent_again"` // extra copies that the service behind the proxy has announced; no violation
	Resent    int `json:"resent"`     // extra copies from that service's repairs; no violation
	// Extra copies on a retired broker, which the service has announced; no
	// violation.
	LeftBehind int `json:"left_behind"`
	Lost       int `json:"lost"`
	Doubled    int `json:"doubled"`
	Ghost      int `json:"ghost"`
	WrongQueue int `json:"wrong_queue"`
	Inversions int `json:"inversions"`
	Torn       int `json:"torn"` // a business change without a committed transaction, or the other way round
}

func (s *Sweep) add(o Sweep) {
	s.Committed += o.Committed
	s.Visible += o.Visible
	s.CutOff += o.CutOff
	s.Back += o.Back
	s.SentAgain += o.SentAgain
	s.Resent += o.Resent
	s.LeftBehind += o.LeftBehind
	s.Lost += o.Lost
	s.Doubled += o.Doubled
	s.Ghost += o.Ghost
	s.WrongQueue += o.WrongQueue
	s.Inversions += o.Inversions
	s.Torn += o.Torn
}

// sweepTimeout is the timeout of the final count. It is long enough to read a
// million messages.
const sweepTimeout = 15 * time.Minute

func (w *world) sweep(ctx context.Context, result *Result) error {
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()

	if err := w.finishLoads(ctx, result); err != nil {
		return err
	}

	known, err := w.readExcuses(ctx)
	if err != nil {
		return fmt.Errorf("reading which copies the services have announced: %w", err)
	}
	for _, l := range w.ledgers() {
		c, err := w.compare(ctx, l, known)
		if err != nil {
			return fmt.Errorf("reading topic %s once more: %w", l.topic, err)
		}
		result.addSweep(l.way, c.Sweep, c.findings)
	}

	if err := w.judgeManagedGroup(ctx, known, result); err != nil {
		return err
	}
	return w.judgeConsumers(ctx, known, result)
}

// finishLoads ends the loads of the participant and the shop, and waits until
// everything is decided and delivered.
func (w *world) finishLoads(ctx context.Context, result *Result) error {
	w.participant.signal(syscall.SIGTERM) // the participant begins no more transactions, but still answers questions
	if err := w.restart(ctx, w.shop, "SHOP_RATE=0"); err != nil {
		return err
	}

	err := retry(ctx, settleTimeout, func() error {
		var open int
		err := w.db.QueryRow(ctx, `SELECT (SELECT count(*) FROM txsvc.published)
			+ (SELECT count(*) FROM txsvc.current
				WHERE kind <> 'crowd' AND (state = 'prepared' OR delivery = 'pending'))`).Scan(&open)
		if err == nil && open > 0 {
			err = fmt.Errorf("%d transactions are prepared or pending", open)
		}
		return err
	})
	if err != nil {
		result.addFinding("sweep: %v after %s", err, settleTimeout)
	}

	// The shop has no rows that say what is pending. Messages of a killed
	// process wait for a check-back. A broker whose clock was ahead asks about
	// nothing until its clock has caught up with its oldest half message.
	ahead := max(time.Until(slices.MaxFunc(w.clocksCaughtUp[:], time.Time.Compare)), 0)
	for until := time.Now().Add(ahead + settleTimeout); time.Now().Before(until); pause.For(ctx, time.Second) {
		if c, err := w.compare(ctx, w.shopLedger(), excuses{cuts: w.cuts.all()}); err == nil && c.Lost == 0 {
			break
		}
	}

	w.awaitHalves(ctx, time.Now().Add(ahead+settleTimeout))

	_, found, err := w.participant.decisions()
	result.addSweep(External, Sweep{}, found)
	return err
}

// excuses name the messages that may be missing, or visible more than once.
type excuses struct {
	cuts []cut
	announced
	lostHalves map[string]bool // by TX_ID; see readLostHalves
	leftBehind map[string]bool // by TX_ID: the history warns that a retired broker may have made the message visible
}

func (w *world) readExcuses(ctx context.Context) (e excuses, err error) {
	e.cuts = w.cuts.all()
	e.leftBehind = make(map[string]bool)
	e.announced, err = w.announced(ctx)
	if err != nil {
		return e, err
	}

	e.lostHalves, err = w.readLostHalves(ctx, e.cuts)
	if err != nil {
		return e, err
	}

	var id string
	rows, _ := w.db.Query(ctx, `SELECT transaction_id FROM txsvc.history
		WHERE event = 'rerouted' AND detail LIKE '%it may have made the message visible before'`)
	// ForEachRow also returns the error of Query.
	_, err = pgx.ForEachRow(rows, []any{&id}, func() error {
		e.leftBehind[id] = true
		return nil
	})
	return e, err
}

// compare compares a topic with its ledger.
func (w *world) compare(ctx context.Context, l ledger, known excuses) (*comparison, error) {
	entries, err := l.read(ctx)
	if err != nil {
		return nil, err
	}

	if !l.way.isProxied() { // that service also announces copies in sameIDsTopic, with the ids of other ways
		known.announced = announced{}
	}

	c := newComparison(l.way, l.topic, entries, known)
	if err := w.readTopic(ctx, l.topic, c.see); err != nil {
		return nil, err
	}

	c.judge()
	return c, nil
}

func (w *world) readTopic(ctx context.Context, topic string, see func(broker string, m *remoting.Message)) error {
	route, err := w.mq.RefreshRoute(ctx, topic)
	if err != nil {
		return err
	}

	for _, q := range route.Queues {
		for id := range q.Read {
			if err := w.readQueue(ctx, q.Broker, topic, id, see); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *world) readQueue(
	ctx context.Context, broker, topic string, id int, see func(broker string, m *remoting.Message),
) error {
	err := retry(ctx, settleTimeout, func() error { // the broker may have just started
		_, err := w.mq.Reader().MaxOffset(ctx, broker, topic, id)
		return err
	})
	if err != nil {
		return err
	}

	_, err = rig.Queue{Topic: topic, Broker: broker, ID: id}.Read(ctx, w.mq, 0, func(m *remoting.Message) {
		if string(m.Body) != crowdBody && !isOthers(m) {
			see(broker, m)
		}
	})
	return err
}

// comparison compares the messages of one topic with its ledger.
type comparison struct {
	Sweep
	findings []string

	way     Way
	topic   string
	entries map[string]entry
	known   excuses
	seen    map[string]*sighting // by name
	lines   map[string]int64     // the highest sequence number so far, by queue and shard key
}

// sighting has the observations about the messages with one name.
type sighting struct {
	copies   int
	strays   int    // announced copies in other queues; they are not among copies
	id       string // TX_ID
	identity string // the queue and the message id of the first copy
	differ   bool   // another copy has another queue or message id
	cutBy    []*cut // has an element for each copy that was cut off
	doubled  bool   // before a cut, the broker had two copies
}

// newComparison begins with the messages that were cut off. Consumers may have
// seen them, so they can be ghosts or copies, too.
func newComparison(way Way, topic string, entries map[string]entry, known excuses) *comparison {
	c := &comparison{
		way:     way,
		topic:   topic,
		entries: entries,
		known:   known,
		seen:    make(map[string]*sighting),
		lines:   make(map[string]int64),
	}

	for i := range known.cuts {
		lost := &known.cuts[i]
		for n := range lost.messages {
			if m := &lost.messages[n]; m.Topic == topic && !isOthers(m) {
				s := c.sighting(m)
				s.doubled = s.doubled || slices.Contains(s.cutBy, lost)
				s.cutBy = append(s.cutBy, lost)
			}
		}
	}

	return c
}

func (c *comparison) sighting(m *remoting.Message) *sighting {
	name := nameOf(m)
	if c.seen[name] == nil {
		c.seen[name] = &sighting{id: m.Properties.Get(propTxID)}
	}
	return c.seen[name]
}

// see records a visible message. The messages of a queue have to come in their order.
func (c *comparison) see(broker string, m *remoting.Message) {
	name := nameOf(m)
	s := c.sighting(m)
	queue := fmt.Sprintf("%s:%d", broker, m.QueueID)
	c.Visible++

	e := c.entries[name]
	if e.queue != queue && s.strays < c.known.strayed[s.id] {
		s.strays++
		c.SentAgain++
		return
	}

	s.doubled = s.doubled || slices.ContainsFunc(s.cutBy, func(lost *cut) bool {
		return lost.broker == broker && m.CommitLogOffset < lost.from
	})
	s.copies++
	if s.copies > 1 {
		s.differ = s.differ || s.identity != queue+m.UniqKey()
		return
	}
	s.identity = queue + m.UniqKey()

	if c.known.leftBehind[s.id] {
		return
	}
	if e.queue != "" && e.queue != queue {
		c.addFinding(&c.WrongQueue, "%s is in %s, and %s was chosen", name, queue, e.queue)
	}

	if e.line == 0 || c.excused(s) {
		return
	}
	key := queue + " " + m.Properties.Get(remoting.PropShardingKey)
	if e.line < c.lines[key] {
		c.addFinding(&c.Inversions, "%s is visible behind a later message of its key", name)
	}
	c.lines[key] = max(c.lines[key], e.line)
}

// excused reports whether the message may be missing, or stand behind later
// ones, because of a cut.
func (c *comparison) excused(s *sighting) bool { return len(s.cutBy) > 0 && !c.way.isRepaired() }

// judge counts all messages. Call it once, after see.
func (c *comparison) judge() {
	for _, name := range slices.Sorted(maps.Keys(c.entries)) {
		e := c.entries[name]
		if e.committed != e.recorded {
			c.addFinding(&c.Torn, "%s: the business change exists: %t; its row says committed: %t",
				name, e.committed, e.recorded)
		}
		if e.committed {
			c.Committed++
			c.judgeCommitted(name, c.seen[name])
		}
	}

	for _, name := range slices.Sorted(maps.Keys(c.seen)) {
		if !c.entries[name].committed {
			c.addFinding(&c.Ghost, "%s has become visible and has not committed", name)
		}
	}
}

func (c *comparison) judgeCommitted(name string, s *sighting) {
	if s != nil && s.copies > 0 && len(s.cutBy) > 0 {
		c.Back++
	}

	switch {
	case (s == nil || s.copies == 0) && c.known.lostHalves[name]:
		c.CutOff++
	case s == nil || s.copies == 0 && !c.excused(s):
		c.addFinding(&c.Lost, "%s has committed and is not visible", name)
	case s.doubled && c.known.sentAgain[s.id]+c.known.resent[s.id] == 0:
		c.addFinding(&c.Doubled, "%s was visible twice before a cut", name)
	case s.copies == 0:
		c.CutOff++
	case s.copies == 1:
	case s.copies == 2 && c.known.leftBehind[s.id]:
		c.LeftBehind++
	case s.copies-1 <= c.known.sentAgain[s.id]+c.known.resent[s.id] && !s.differ:
		resent := min(s.copies-1, c.known.resent[s.id])
		c.Resent += resent
		c.SentAgain += s.copies - 1 - resent
	default:
		c.addFinding(&c.Doubled, "%s is visible %d times", name, s.copies)
	}
}

func (c *comparison) addFinding(count *int, format string, args ...any) {
	*count++
	c.findings = append(c.findings, fmt.Sprintf("sweep of %s: ", c.topic)+fmt.Sprintf(format, args...))
}

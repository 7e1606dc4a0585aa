// Package lines delivers ordered rows. A line contains the committed messages of one topic and shard key that are not
// visible yet, in the order of their commits. A message is sent only when all earlier ones of its line are visible.
package lines

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	claimLimit  = 500    // rows per claim, if there are few lines
	linesAtOnce = 100    // lines per claim
	lineLimit   = 20     // rows of one line per claim, if there are many lines; larger claims use up the time to write
	linesLooked = 500    // lines that one call of DueLines scans
	linesKnown  = 10_000 // lines of a topic that are kept in memory
	parallel    = 32     // lines under way at the same time
	path        = "resolver"
)

// Rows has the ordered rows.
type Rows interface {
	// DueLines scans up to limit lines, starting behind the shard key "after". It returns the shard keys of the lines whose first
	// row is due, and last, at which the next call continues. last is empty when the scan is complete.
	DueLines(ctx context.Context, topic, after string, brokers []string, limit int) (due []string, last string, err error)
	// ClaimLines leases the heads of lines and the rows after them, up to limit per line. It returns them line by line, in
	// order.
	ClaimLines(ctx context.Context, topic string, shardKeys, brokers []string, limit int) ([]txn.Claim, error)
	// FlushMarks returns when all delivered marks are written to the database.
	FlushMarks(ctx context.Context) error
}

// Availability knows to which brokers messages can be sent now.
type Availability interface {
	// Brokers returns the brokers that accept messages of the topic now.
	Brokers(topic string) []string
}

// Claimed delivers single claimed rows.
type Claimed interface {
	// Deliver makes the half message of a claimed row visible, and reports whether that is confirmed.
	Deliver(ctx context.Context, c txn.Claim, path string) bool
	// RerouteRetired moves claims whose broker is gone for good to other queues, releases their leases, and returns the other
	// claims.
	RerouteRetired(ctx context.Context, claims []txn.Claim, path string) (rest []txn.Claim)
	// GiveBack releases leases under which nothing was sent. why is the error that prevented it, or nil.
	GiveBack(ctx context.Context, claims []txn.Claim, why error)
}

// Sender delivers claimed rows without half messages.
type Sender interface {
	// Send makes messages visible, and returns the ids of those for which that is confirmed. Messages of one queue keep their
	// order.
	Send(ctx context.Context, claims []txn.Claim) map[string]bool
}

// Ports are the interfaces that Lines uses.
type Ports struct {
	Rows         Rows
	Availability Availability
	Claimed      Claimed
	Outbox       Sender
}

// Lines delivers ordered rows. It is safe for concurrent use.
type Lines struct {
	ports  Ports
	runner *groups.Runner[string]
	log    *slog.Logger

	mu     sync.Mutex
	topics map[string]*topic
}

// topic has the known lines of one topic. The mutex of Lines guards it.
type topic struct {
	keys  map[string]struct{} // shard keys of lines that may have pending rows
	look  bool                // keys may be incomplete, so the database has to be scanned with DueLines
	after string              // the shard key after which the scan continues
}

// New returns Lines. Rows are only claimed while Run is running.
func New(ports Ports, log *slog.Logger) *Lines {
	l := &Lines{ports: ports, log: log, topics: make(map[string]*topic)}
	l.runner = groups.NewRunner(func(string) bool { return true }, l.step)
	return l
}

// Wake schedules the delivery of one line, which may have pending rows.
func (l *Lines) Wake(topic, shardKey string) {
	l.mu.Lock()
	l.topic(topic).know(shardKey)
	l.mu.Unlock()
	l.runner.Wake(topic)
}

// Look schedules a scan of all lines of the topic for pending rows.
func (l *Lines) Look(topic string) {
	l.mu.Lock()
	l.topic(topic).look = true
	l.mu.Unlock()
	l.runner.Wake(topic)
}

// Run delivers the rows of lines until ctx is done. It finishes deliveries under way.
func (l *Lines) Run(ctx context.Context) { l.runner.Run(ctx) }

// Idle reports whether no delivery is running.
func (l *Lines) Idle() bool { return l.runner.Idle() }

// topic returns the known lines of the topic. The caller holds the mutex.
func (l *Lines) topic(name string) *topic {
	t := l.topics[name]
	if t == nil {
		t = &topic{keys: make(map[string]struct{})}
		l.topics[name] = t
	}
	return t
}

// know adds a line with pending rows. If linesKnown lines are in memory already, it requests a scan of the database instead.
func (t *topic) know(shardKey string) {
	if len(t.keys) >= linesKnown {
		t.look = true
		return
	}
	t.keys[shardKey] = struct{}{}
}

// take removes up to linesAtOnce of the known lines, and returns their shard keys.
func (t *topic) take() (keys []string) {
	for key := range t.keys {
		if len(keys) == linesAtOnce {
			break
		}
		keys = append(keys, key)
		delete(t.keys, key)
	}
	return keys
}

func (t *topic) more() bool { return t.look || len(t.keys) > 0 }

// forget drops the known lines of the topic. The scan after the next call of Look finds them again.
func (l *Lines) forget(topic string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.topics, topic)
}

// step claims and delivers rows from lines of the topic, and reports whether there may be more.
func (l *Lines) step(ctx context.Context, topic string) (more bool) {
	brokers := l.ports.Availability.Brokers(topic)
	if len(brokers) == 0 {
		l.forget(topic)
		return false
	}
	keys, more, err := l.next(ctx, topic, brokers)
	if err != nil {
		l.log.DebugContext(ctx, "looking for lines", "error", err)
		l.forget(topic)
		return false
	}
	if len(keys) == 0 {
		return more
	}
	claims, err := l.ports.Rows.ClaimLines(ctx, topic, keys, brokers, max(lineLimit, claimLimit/len(keys)))
	if err != nil {
		l.log.DebugContext(ctx, "claiming lines", "error", err)
		l.forget(topic)
		return false
	}
	if len(claims) == 0 {
		return more
	}
	again := l.deliver(context.WithoutCancel(ctx), l.staying(context.WithoutCancel(ctx), claims))
	if err := l.ports.Rows.FlushMarks(context.WithoutCancel(ctx)); err != nil { // later rows cannot be claimed without the marks
		l.log.DebugContext(ctx, "marking messages delivered; it is tried again", "error", err)
		l.forget(topic)
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range again {
		l.topic(topic).know(key)
	}
	return true
}

// next returns the shard keys of lines that may have pending rows: from memory, or else from a scan of the database, if one was
// requested. more says whether there may be others.
func (l *Lines) next(ctx context.Context, topic string, brokers []string) (keys []string, more bool, err error) {
	l.mu.Lock()
	t := l.topic(topic)
	keys = t.take()
	look, after, more := t.look, t.after, t.more()
	l.mu.Unlock()
	if len(keys) > 0 || !look {
		return keys, more, nil
	}
	found, last, err := l.ports.Rows.DueLines(ctx, topic, after, brokers, linesLooked)
	if err != nil {
		return nil, false, err
	}
	keys = found[:min(len(found), linesAtOnce)]
	l.mu.Lock()
	defer l.mu.Unlock()
	t = l.topic(topic)
	for _, key := range found[len(keys):] {
		t.know(key)
	}
	t.after, t.look = last, last != ""
	return keys, t.more(), nil
}

// deliver delivers claims, which are sorted by line and place. It returns the lines whose claims were all delivered,
// because they may have more rows. Claims after an undelivered message are given back.
func (l *Lines) deliver(ctx context.Context, claims []txn.Claim) (again []string) {
	lines := byLine(claims)
	for len(lines) > 0 {
		var parts [][]txn.Claim
		for i, line := range lines {
			part := alike(line)
			parts, lines[i] = append(parts, part), line[len(part):]
		}
		delivered := l.deliverParts(ctx, parts)
		var rest [][]txn.Claim
		for i, line := range lines {
			switch {
			case !delivered[i]:
				l.ports.Claimed.GiveBack(ctx, line, nil)
			case len(line) > 0:
				rest = append(rest, line)
			default:
				again = append(again, parts[i][0].Message.ShardKey)
			}
		}
		lines = rest
	}
	return again
}

// staying returns the claims that can be delivered now. A message whose broker is gone for good moves to another queue.
// Later claims of its line are released, because they have to wait for it.
func (l *Lines) staying(ctx context.Context, claims []txn.Claim) (ready []txn.Claim) {
	rest := l.ports.Claimed.RerouteRetired(ctx, claims, path)
	if len(rest) == len(claims) {
		return claims
	}
	stay := make(map[string]bool, len(rest))
	for _, c := range rest {
		stay[c.Lease.ID] = true
	}
	var behind []txn.Claim
	for _, line := range byLine(claims) {
		first := slices.IndexFunc(line, func(c txn.Claim) bool { return !stay[c.Lease.ID] })
		if first < 0 {
			first = len(line)
		}
		ready = append(ready, line[:first]...)
		behind = append(behind, slices.DeleteFunc(slices.Clone(line[first:]), func(c txn.Claim) bool { return !stay[c.Lease.ID] })...)
	}
	l.ports.Claimed.GiveBack(ctx, behind, nil)
	return ready
}

// byLine splits claims into lines.
func byLine(claims []txn.Claim) (lines [][]txn.Claim) {
	for start, i := 0, 1; i <= len(claims); i++ {
		if i == len(claims) || claims[i].Message.ShardKey != claims[start].Message.ShardKey {
			lines = append(lines, claims[start:i])
			start = i
		}
	}
	return lines
}

// alike returns the first claims of a line that can be delivered together: to the same queue, and all with half messages or
// all without.
func alike(line []txn.Claim) []txn.Claim {
	n := 1
	for n < len(line) && line[n].Outbox == line[0].Outbox && line[n].Message.Queue == line[0].Message.Queue {
		n++
	}
	return line[:n]
}

// deliverParts delivers parts of different lines at the same time; a part is a result of [alike]. Rows without half messages are
// sent together, queue by queue. The half messages of a part are ended in order. The result says which parts were delivered
// completely.
func (l *Lines) deliverParts(ctx context.Context, parts [][]txn.Claim) []bool {
	delivered := make([]bool, len(parts))
	var bodies []txn.Claim
	var g errgroup.Group
	g.SetLimit(parallel)
	for i, part := range parts {
		if part[0].Outbox {
			bodies = append(bodies, part...)
			continue
		}
		g.Go(func() error {
			delivered[i] = l.endInOrder(ctx, part)
			return nil
		})
	}
	sent := l.ports.Outbox.Send(ctx, bodies)
	_ = g.Wait()
	for i, part := range parts {
		if part[0].Outbox {
			delivered[i] = true
			for _, c := range part {
				delivered[i] = delivered[i] && sent[c.Message.TxID]
			}
		}
	}
	return delivered
}

// endInOrder makes the half messages of one line visible, one after the other.
func (l *Lines) endInOrder(ctx context.Context, part []txn.Claim) bool {
	for i, c := range part {
		if time.Now().After(c.Lease.WriteBefore) {
			l.ports.Claimed.GiveBack(ctx, part[i:], nil)
			return false
		}
		if !l.ports.Claimed.Deliver(ctx, c, path) {
			l.ports.Claimed.GiveBack(ctx, part[i+1:], nil)
			return false
		}
	}
	return true
}

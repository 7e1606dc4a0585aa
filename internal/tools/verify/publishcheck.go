package verify

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// withConn retries do, each time on a new connection, for Options.Settle at most.
func (p *publisher) withConn(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	return retry(ctx, p.options.Settle, func(ctx context.Context) error {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()

		return do(ctx, conn)
	})
}

// xactStatus returns the status of a transaction. After a crash or a failover,
// the server may not have reached its id yet.
const xactStatus = `SELECT CASE WHEN $1::text::xid8 < pg_current_xact_id()
	THEN pg_xact_status($1::text::xid8) ELSE 'aborted' END`

// messageStored reports whether the database has the message with the id $1.
const messageStored = `SELECT EXISTS (SELECT FROM txsvc.transactions
		WHERE id = concat(nullif(current_setting('txsvc.tenant', true), '') || '/', $1::text))
	OR EXISTS (SELECT FROM txsvc.published WHERE uniq_key = $1)`

// resolveOutcomes finds out the outcome of transactions for which the database did not
// answer COMMIT.
func (p *publisher) resolveOutcomes(ctx context.Context) error {
	return p.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for _, m := range p.publications {
			if m.state != messageUnknown {
				continue
			}

			var status string
			if err := conn.QueryRow(ctx, xactStatus, m.xid).Scan(&status); err != nil {
				return err
			}
			if status == "in progress" {
				return fmt.Errorf("transaction %s is %s", m.xid, status)
			}

			// Look for the message itself, because the status may be another
			// transaction's: after a crash, PostgreSQL may reuse an xid that
			// had not reached the disk.
			var stored bool
			if err := conn.QueryRow(ctx, messageStored, m.ID).Scan(&stored); err != nil {
				return err
			}

			m.state = messageRolledBack
			if stored {
				m.state = messageCommitted
			}
		}

		return nil
	})
}

// check reads the topics until all committed messages are visible or
// Options.Settle has passed, and once more after Options.Linger, to catch late
// duplicates.
func (p *publisher) check(ctx context.Context, topics *topicReader) (*PublishReport, error) {
	if err := p.resolveOutcomes(ctx); err != nil {
		return nil, fmt.Errorf("finding out what was committed: %w", err)
	}
	if err := p.resolveCancellations(ctx); err != nil {
		return nil, fmt.Errorf("finding out which messages were cancelled: %w", err)
	}

	r := &PublishReport{}
	for _, m := range p.publications {
		if m.state == messageCommitted {
			r.countScheduled(m)
		}

		m.Committed = m.state == messageCommitted && m.cancellation != cancelCommitted
		if m.Committed {
			r.Committed++
		} else {
			r.RolledBack++
		}
	}

	see := func(seen *Message) { p.addMessage(r, seen) }
	for until := time.Now().Add(p.options.Settle); ; pause.For(ctx, time.Second) {
		if err := topics.read(ctx, see); err != nil {
			r.Unproven = append(r.Unproven, err.Error())
			break
		}
		if !p.awaitsMessages() || time.Now().After(until) {
			break
		}
	}

	pause.For(ctx, p.options.Linger)
	if err := topics.read(ctx, see); err != nil {
		r.Unproven = append(r.Unproven, err.Error())
	}

	if err := p.readAnnounced(ctx); err != nil {
		r.Unproven = append(r.Unproven, "reading which copies the service has announced: "+err.Error())
	}
	if err := p.readQueues(ctx); err != nil {
		r.Unproven = append(r.Unproven, "comparing queues with rows: "+err.Error())
	}
	if err := p.findEarly(ctx, r); err != nil {
		r.Unproven = append(r.Unproven, "reading when scheduled messages were published: "+err.Error())
	}

	p.judge(r)
	return r, nil
}

// addMessage records a visible message.
func (p *publisher) addMessage(r *PublishReport, seen *Message) {
	body := string(seen.Body)
	if !strings.HasPrefix(body, p.load.Run+"/") {
		return
	}

	r.Visible++
	m := p.publications[body]
	if m == nil || m.ID != seen.ID { // no session has published it
		m = &publication{Entry: Entry{ID: seen.ID}, body: body}
		p.unexpected = append(p.unexpected, m)
	}

	if m.isScheduled() && seen.StoredAt < m.deliverAt.UnixMilli() {
		m.seemsEarly = true
	}

	m.See(seen)
}

// awaitsMessages reports whether a committed message has yet to become visible.
func (p *publisher) awaitsMessages() bool {
	for _, m := range p.publications {
		if m.Committed && m.copies == 0 {
			return true
		}
	}
	return false
}

// readAnnounced marks the messages of which a retired broker may have a copy,
// according to the service.
func (p *publisher) readAnnounced(ctx context.Context) error {
	if !p.load.KeysMove {
		return nil
	}

	announced := make(map[string]bool)
	err := p.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		// ForEachRow returns the error of Query.
		rows, _ := conn.Query(ctx, `SELECT transaction_id FROM txsvc.history
			WHERE event = 'rerouted' AND detail LIKE '%may have made the message visible%'`)

		var id string
		_, err := pgx.ForEachRow(rows, []any{&id}, func() error {
			announced[id] = true
			return nil
		})
		return err
	})

	for _, m := range p.publications {
		m.mayBeTwice = announced[m.ID]
	}

	return err
}

// chosenQueues returns the queue that the service has recorded for each
// delivered message.
const chosenQueues = `SELECT m.id, t.broker || ':' || t.queue_id FROM unnest($1::text[]) AS m (id)
	JOIN txsvc.transactions t ON t.id = concat(nullif(current_setting('txsvc.tenant', true), '') || '/', m.id)
	WHERE t.delivery = 'delivered'`

// readQueues reads the queues that the rows of visible messages name. It waits
// for rows that are not delivered yet.
func (p *publisher) readQueues(ctx context.Context) error {
	open := make(map[string]*publication) // by id
	for _, m := range p.publications {
		if m.Committed && m.copies > 0 && !m.mayBeTwice {
			open[m.ID] = m
		}
	}

	return p.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for ids := range slices.Chunk(slices.Collect(maps.Keys(open)), 10_000) {
			var id, chosen string
			rows, _ := conn.Query(ctx, chosenQueues, ids) // ForEachRow returns the error
			_, err := pgx.ForEachRow(rows, []any{&id, &chosen}, func() error {
				open[id].Queue = chosen
				delete(open, id)
				return nil
			})
			if err != nil {
				return err
			}
		}

		if len(open) > 0 {
			return fmt.Errorf("%d visible messages have no delivered row", len(open))
		}
		return nil
	})
}

// judge compares the publications, and sets the verdict. Only ordered topics promise
// an order and one queue for each key.
func (p *publisher) judge(r *PublishReport) {
	list := slices.AppendSeq(p.unexpected, maps.Values(p.publications))
	for _, m := range list {
		// Only the service knows the sequence number of a scheduled message.
		m.Ordered = p.ordered[m.Topic] && !m.mayBeTwice && !m.isScheduled()
	}

	Compare(list, p.load.KeysMove, func(class string, m *publication, next *Entry) {
		switch {
		case class == Ghost:
			r.addFinding(&r.Ghosts, int(m.copies), "ghost: %s is visible as %s, and was not committed", m.body, m.ID)
		case !m.Committed: // all its copies are ghosts
		case class == Lost:
			r.addFinding(&r.Lost, 1, "lost: %s (%s) of topic %s", m.body, m.ID, m.Topic)
		case class == Doubled && m.copies == 2 && m.mayBeTwice:
			r.LeftBehind++
		case class == Doubled:
			r.addFinding(&r.Doubled, int(m.copies)-1, "doubled: %s (%s)", m.body, m.ID)
		case class == Inversion:
			r.addFinding(&r.Inversions, 1, "inversion: %s of %s %s is visible after %s", m.ID, m.Topic, m.Key, next.ID)
		case next != nil:
			r.addFinding(&r.WrongQueue, 1, "wrong queue: %s of %s %s is in %s, others of its key in %s",
				next.ID, m.Topic, m.Key, next.seenQueue, m.seenQueue)
		case m.Queue != "" && m.seenQueue != m.Queue: // a further copy in another queue counts only as doubled
			r.addFinding(&r.WrongQueue, 1, "wrong queue: %s is in %s, and its row names %s", m.ID, m.seenQueue, m.Queue)
		}
	})

	r.Unproven = slices.Compact(r.Unproven)
	r.Verdict = verdictOf(len(r.Findings) > 0, len(r.Unproven) > 0 || r.Committed == 0)
}

package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// PublishReport is the result of the check of published messages. It counts messages.
type PublishReport struct {
	Verdict    string   `json:"verdict"`
	Committed  int      `json:"committed"`
	RolledBack int      `json:"rolled_back"` // rolled back with their transactions, or to a savepoint
	Visible    int      `json:"visible"`
	Lost       int      `json:"lost"`
	Doubled    int      `json:"doubled"` // extra copies
	Ghosts     int      `json:"ghosts"`
	WrongQueue int      `json:"wrong_queue"`
	Inversions int      `json:"inversions"`            // in ordered topics
	CutOff     int      `json:"cut_off,omitempty"`     // missing messages that [Excuses] name; no violation
	LeftBehind int      `json:"left_behind,omitempty"` // extra copies on retired brokers, which the service has announced; no violation
	Findings   []string `json:"findings"`              // examples: the first violations
	Unproven   []string `json:"unproven"`
}

// xactStatus returns the status of a transaction. After a crash or a failover, the server may not have reached its id yet.
const xactStatus = `SELECT CASE WHEN $1::text::xid8 < pg_current_xact_id() THEN pg_xact_status($1::text::xid8) ELSE 'aborted' END`

// settle finds out the outcome of transactions for which the database did not answer COMMIT.
func (p *publisher) settle(ctx context.Context) error {
	return retry(ctx, p.options.Settle, func(ctx context.Context) error {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		for _, m := range p.notes {
			if m.state != noteUnknown {
				continue
			}
			var status string
			if err := conn.QueryRow(ctx, xactStatus, m.xid).Scan(&status); err != nil {
				return err
			}
			if status == "in progress" {
				return fmt.Errorf("transaction %s is %s", m.xid, status)
			}
			// Look for the message itself, because the status may be another transaction's: after a crash, PostgreSQL may reuse
			// an xid that had not reached the disk.
			var stored bool
			if err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM txsvc.transactions WHERE id = concat(nullif(current_setting('txsvc.tenant', true), '') || '/', $1::text))
				OR EXISTS (SELECT FROM txsvc.published WHERE uniq_key = $1)`, m.id).Scan(&stored); err != nil {
				return err
			}
			if m.state = noteRolledBack; stored {
				m.state = noteCommitted
			}
		}
		return nil
	})
}

// check reads the topics until all committed messages are visible or Options.Settle has passed, and once more after
// Options.Linger, to catch late duplicates.
func (p *publisher) check(ctx context.Context, topics *topicReader) (*PublishReport, error) {
	r := &PublishReport{}
	if err := p.settle(ctx); err != nil {
		return nil, fmt.Errorf("finding out what was committed: %w", err)
	}
	for _, m := range p.notes {
		if m.state == noteCommitted {
			r.Committed++
		} else {
			r.RolledBack++
		}
	}
	see := func(seen *Message) { p.see(r, seen) }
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
	p.judgeCopies(r)
	p.judgeOrder(r)
	if err := p.compareQueues(ctx, r); err != nil {
		r.Unproven = append(r.Unproven, "comparing queues with rows: "+err.Error())
	}
	r.conclude()
	return r, nil
}

// see records a visible message.
func (p *publisher) see(r *PublishReport, seen *Message) {
	body := string(seen.Body)
	if !strings.HasPrefix(body, p.load.Run+"/") {
		return
	}
	r.Visible++
	m := p.notes[body]
	if m == nil || m.state != noteCommitted || m.id != seen.ID {
		r.Ghosts++
		r.find("ghost: %s is visible as %s, and was not committed", body, seen.ID)
		return
	}
	if m.copies++; m.copies == 1 {
		m.queue, m.offset, m.stored = seen.Queue, seen.Offset, seen.StoredAt
	}
}

// awaitsMessages reports whether a committed message has yet to become visible.
func (p *publisher) awaitsMessages() bool {
	for _, m := range p.notes {
		if m.state == noteCommitted && m.copies == 0 && !p.options.Excuses.cutOff(m.id) {
			return true
		}
	}
	return false
}

// readAnnounced marks the messages of which a retired broker may have a copy, according to the service.
func (p *publisher) readAnnounced(ctx context.Context) error {
	if !p.load.KeysMove {
		return nil
	}
	announced := make(map[string]bool)
	err := retry(ctx, p.options.Settle, func(ctx context.Context) error {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		var id string
		rows, _ := conn.Query(ctx, `SELECT transaction_id FROM txsvc.history WHERE event = 'rerouted' AND detail LIKE '%may have made the message visible%'`)
		_, err = pgx.ForEachRow(rows, []any{&id}, func() error { announced[id] = true; return nil }) // it also returns the error of Query
		return err
	})
	for _, m := range p.notes {
		m.mayBeTwice = announced[m.id]
	}
	return err
}

// judgeCopies finds committed messages that are not visible exactly once.
func (p *publisher) judgeCopies(r *PublishReport) {
	for body, m := range p.notes {
		switch {
		case m.state != noteCommitted || m.copies == 1:
		case m.copies == 0 && p.options.Excuses.cutOff(m.id):
			r.CutOff++
		case m.copies == 0:
			r.Lost++
			r.find("lost: %s (%s) of topic %s", body, m.id, m.topic)
		case m.copies == 2 && m.mayBeTwice:
			r.LeftBehind++
		default:
			r.Doubled += m.copies - 1
			r.find("doubled: %s (%s)", body, m.id)
		}
	}
}

// judgeOrder compares each message of an ordered key with the one that was committed before it. It leaves out unordered topics,
// whose keys may change queues, for example while a broker is away.
func (p *publisher) judgeOrder(r *PublishReport) {
	var list []*note
	for _, m := range p.notes {
		if p.ordered[m.topic] && m.copies > 0 && !m.mayBeTwice && !p.options.Excuses.cutOff(m.id) {
			list = append(list, m)
		}
	}
	slices.SortFunc(list, func(a, b *note) int {
		return cmp.Or(cmp.Compare(a.topic, b.topic), cmp.Compare(a.key, b.key), cmp.Compare(a.turn, b.turn))
	})
	for i := 1; i < len(list); i++ {
		switch before, m := list[i-1], list[i]; {
		case before.topic != m.topic || before.key != m.key:
		case before.queue != m.queue && !p.load.KeysMove:
			r.WrongQueue++
			r.find("wrong queue: %s of %s %s is in %s, others of its key in %s", m.id, m.topic, m.key, m.queue, before.queue)
		case before.queue == m.queue && before.offset > m.offset, before.queue != m.queue && before.stored > m.stored:
			r.Inversions++
			r.find("inversion: %s of %s %s is visible behind %s", before.id, m.topic, m.key, m.id)
		}
	}
}

// chosenQueues returns the queue that the service has recorded for each delivered message.
const chosenQueues = `SELECT m.id, t.broker || ':' || t.queue_id FROM unnest($1::text[]) AS m (id)
	JOIN txsvc.transactions t ON t.id = concat(nullif(current_setting('txsvc.tenant', true), '') || '/', m.id) WHERE t.delivery = 'delivered'`

// compareQueues checks that each visible message is in the queue that its row names. It waits for rows that are not delivered yet.
func (p *publisher) compareQueues(ctx context.Context, r *PublishReport) error {
	open := make(map[string]string) // the queue in which consumers saw the message, by id
	for _, m := range p.notes {
		if m.copies > 0 && !m.mayBeTwice {
			open[m.id] = m.queue
		}
	}
	return retry(ctx, p.options.Settle, func(ctx context.Context) error {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		for ids := range slices.Chunk(slices.Collect(maps.Keys(open)), 10_000) {
			var id, chosen string
			rows, _ := conn.Query(ctx, chosenQueues, ids) // ForEachRow returns the error
			_, err := pgx.ForEachRow(rows, []any{&id, &chosen}, func() error {
				if open[id] != chosen {
					r.WrongQueue++
					r.find("wrong queue: %s is in %s, and its row names %s", id, open[id], chosen)
				}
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

const findingsKept = 20

func (r *PublishReport) find(format string, args ...any) {
	if len(r.Findings) < findingsKept {
		r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
	}
}

// conclude sets the verdict.
func (r *PublishReport) conclude() {
	r.Unproven = slices.Compact(r.Unproven)
	switch {
	case r.Lost+r.Doubled+r.Ghosts+r.WrongQueue+r.Inversions > 0:
		r.Verdict = Violated
	case len(r.Unproven) > 0 || r.Committed == 0:
		r.Verdict = Unproved
	default:
		r.Verdict = Proved
	}
}

// ExitCode returns 0 for proved, 1 for violated, and 2 for unproved.
func (r *PublishReport) ExitCode() int { return (&Report{Verdict: r.Verdict}).ExitCode() }

// WriteText writes the report for people.
func (r *PublishReport) WriteText(w io.Writer) error {
	_, err := fmt.Fprintf(w, "%s\n\npublished in SQL  %d messages committed, %d rolled back\nvisible           %d\nwrong             %s\n", r.Verdict, r.Committed, r.RolledBack, r.Visible, r.counts())
	for _, line := range append(slices.Clone(r.Findings), r.Unproven...) {
		if err == nil {
			_, err = fmt.Fprintf(w, "  %s\n", line)
		}
	}
	return err
}

func (r *PublishReport) counts() string {
	return fmt.Sprintf("%d lost, %d doubled, %d ghosts, %d in a wrong queue, %d inversions", r.Lost, r.Doubled, r.Ghosts, r.WrongQueue, r.Inversions)
}

// WriteJSON writes the report as JSON.
func (r *PublishReport) WriteJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

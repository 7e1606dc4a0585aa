// Package letters stores the index of dead letters, and which of them were replayed.
// Nothing relies on its writes: a lost row is read from its broker again, and is then
// open.
package letters

import (
	"context"
	"embed"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

//go:embed *.sql
var sqlFiles embed.FS

var statements = stmt.Load(sqlFiles)

const (
	trimBatchSize = 10_000
	takeBatchSize = 100 // a crash during a replay can repeat this number of letters
)

// Table implements deadletters.Index. It is safe for concurrent use.
type Table struct{ db *postgres.DB }

// New returns the index in the database.
func New(db *postgres.DB) *Table { return &Table{db} }

var selectCursors = statements.Get("selectCursors")

// Cursors implements deadletters.Index.
func (t *Table) Cursors(ctx context.Context, group string) ([]deadletters.Cursor, error) {
	cursors, err := postgres.Collect(ctx, t.db, func(row pgx.CollectableRow) (c deadletters.Cursor, err error) {
		err = row.Scan(&c.Group, &c.Broker, &c.First, &c.End,
			(*zeronull.Timestamptz)(&c.LastAt), (*zeronull.Timestamptz)(&c.MissingSince))
		return c, err
	}, selectCursors, stmt.Args{"group": group})

	return cursors, postgres.Wrap(err, "reading the dead-letter queues")
}

var addLetters = statements.Get("addLetters")

// Add implements deadletters.Index.
func (t *Table) Add(ctx context.Context, c deadletters.Cursor, letters []deadletters.Letter, restarts bool) error {
	var offsets []int64
	var deadAts []time.Time
	var tries []int
	var topics, messageIDs, transactions, kinds, tags, keys []string
	for i := range letters {
		l := &letters[i]
		offsets = append(offsets, l.Offset)
		deadAts = append(deadAts, l.DeadAt)
		tries = append(tries, l.Tries)
		topics = append(topics, storable(l.Topic))
		messageIDs = append(messageIDs, storable(l.MessageID))
		transactions = append(transactions, storable(l.Transaction))
		kinds = append(kinds, storable(l.Kind))
		tags = append(tags, storable(l.Tag))
		keys = append(keys, storable(strings.Join(l.Keys, " ")))
	}

	_, err := t.db.ExecUnconfirmed(ctx, addLetters, stmt.Args{
		"group":         c.Group,
		"broker":        c.Broker,
		"first":         c.First,
		"end":           c.End,
		"last_at":       orNull(c.LastAt),
		"missing_since": orNull(c.MissingSince),
		"restarts":      restarts,
		"offsets":       offsets,
		"dead_ats":      deadAts,
		"topics":        topics,
		"message_ids":   messageIDs,
		"transactions":  transactions,
		"kinds":         kinds,
		"tags":          tags,
		"keys":          keys,
		"tries":         tries,
	})
	return postgres.Wrap(err, "storing dead letters")
}

// storable replaces the bytes that other producers can send, and PostgreSQL refuses.
func storable(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\ufffd"), "\x00", "\ufffd")
}

func orNull(at time.Time) *time.Time {
	if at.IsZero() {
		return nil
	}
	return &at
}

var trimLetters = statements.Get("trimLetters")

// Trim implements deadletters.Index.
func (t *Table) Trim(ctx context.Context, q deadletters.Queue, offset int64) error {
	for {
		deleted, err := t.db.ExecUnconfirmed(ctx, trimLetters,
			stmt.Args{"group": q.Group, "broker": q.Broker, "offset": offset, "limit": trimBatchSize})
		if err != nil || deleted < trimBatchSize {
			return postgres.Wrap(err, "deleting expired dead letters")
		}
	}
}

var dropQueue = statements.Get("dropQueue")

// Drop implements deadletters.Index.
func (t *Table) Drop(ctx context.Context, c deadletters.Cursor) error {
	if err := t.Trim(ctx, c.Queue, c.End); err != nil {
		return err
	}

	_, err := t.db.ExecUnconfirmed(ctx, dropQueue, stmt.Args{"group": c.Group, "broker": c.Broker})
	return postgres.Wrap(err, "deleting a dead-letter queue")
}

// withFilter adds the parameters of the macro "selected".
func withFilter(f *deadletters.Filter, args stmt.Args) stmt.Args {
	args["group"] = f.Group
	args["topic"] = f.Topic
	args["transaction"] = f.Transaction
	args["message_id"] = f.MessageID
	args["since"] = orNull(f.Since)
	args["until"] = orNull(f.Until)
	args["state"] = string(f.State)
	args["tenant"] = f.Tenant
	args["kinds"] = f.Kinds
	args["topics"] = f.Topics

	return args
}

var countLetters = statements.Get("countLetters")

// Count implements deadletters.Index.
func (t *Table) Count(ctx context.Context, f *deadletters.Filter) ([]deadletters.GroupCount, error) {
	groups, err := postgres.Collect(ctx, t.db, func(row pgx.CollectableRow) (g deadletters.GroupCount, err error) {
		err = row.Scan(&g.Group, &g.Topics, &g.Count, &g.Open, &g.NewestAt, (*zeronull.Timestamptz)(&g.NewestOpenAt))
		return g, err
	}, countLetters, withFilter(f, stmt.Args{}))

	return groups, postgres.Wrap(err, "counting dead letters")
}

var listLetters = statements.Get("listLetters")

// List implements deadletters.Index.
func (t *Table) List(
	ctx context.Context, f *deadletters.Filter, after *deadletters.Letter, limit int,
) ([]deadletters.Letter, error) {
	if after == nil {
		after = &deadletters.Letter{}
	}

	letters, err := postgres.Collect(ctx, t.db, scanLetter, listLetters, withFilter(f, stmt.Args{
		"after_at":     orNull(after.DeadAt),
		"after_group":  after.Group,
		"after_broker": after.Broker,
		"after_offset": after.Offset,
		"limit":        limit,
	}))
	return letters, postgres.Wrap(err, "listing dead letters")
}

func scanLetter(row pgx.CollectableRow) (l deadletters.Letter, err error) {
	err = row.Scan(&l.Group, &l.Broker, &l.Offset, &l.DeadAt, &l.Topic, &l.MessageID, &l.Transaction, &l.Kind,
		&l.Tag, &l.Keys, &l.Tries, (*zeronull.Timestamptz)(&l.ReplayedAt))
	return l, err
}

var (
	lockQueue    = statements.Get("lockQueue")
	takeLetters  = statements.Get("takeLetters")
	markReplayed = statements.Get("markReplayed")
)

// Take implements deadletters.Index. f.Group must be the group of the queue.
func (t *Table) Take(
	ctx context.Context, q deadletters.Queue, f *deadletters.Filter, from, end int64,
	send func([]deadletters.Letter) []int64,
) error {
	ctx, cancel := context.WithTimeout(ctx, t.db.Timing().IdleInTransaction)
	defer cancel()

	err := pgx.BeginFunc(ctx, t.db.Pool(), func(tx pgx.Tx) error {
		var isLocked bool
		err := tx.QueryRow(ctx, lockQueue, stmt.Args{"group": q.Group, "broker": q.Broker}).Scan(&isLocked)
		if err != nil {
			return err
		}
		if !isLocked {
			return deadletters.ErrBusy
		}

		// This statement begins after the lock, so it sees the marks of the last holder.
		rows, _ := tx.Query(ctx, takeLetters, // CollectRows returns the error
			withFilter(f, stmt.Args{"broker": q.Broker, "from": from, "end": end, "limit": takeBatchSize}))
		letters, err := pgx.CollectRows(rows, scanLetter)
		if err != nil {
			return err
		}

		return mark(ctx, tx, q, letters, send(letters))
	})
	return postgres.Wrap(err, "replaying dead letters")
}

// mark marks those of the letters as replayed that have one of the sorted offsets.
func mark(ctx context.Context, tx pgx.Tx, q deadletters.Queue, letters []deadletters.Letter, offsets []int64) error {
	if len(offsets) == 0 {
		return nil
	}

	var deadAts []time.Time
	for i := range letters {
		if slices.Contains(offsets, letters[i].Offset) {
			deadAts = append(deadAts, letters[i].DeadAt)
		}
	}

	_, err := tx.Exec(ctx, markReplayed,
		stmt.Args{"group": q.Group, "broker": q.Broker, "offsets": offsets, "dead_ats": deadAts})
	return err
}

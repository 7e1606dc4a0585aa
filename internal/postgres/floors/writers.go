package floors

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

// reading has the database's counters and its clock at one time.
type reading struct {
	origin   string // the server, and the sequence txsvc.seq
	seq      int64  // the last one that was given out
	revision string // empty while txsvc.transactions needs no floors
	at       time.Time

	askedAt, answeredAt time.Time // on the clock of this process
}

func readCounters(ctx context.Context, db *postgres.DB, withRevision bool) (reading, error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	m := reading{askedAt: time.Now()}
	err := db.Pool().QueryRow(ctx, selectCounters, stmt.Args{"with_rows": withRevision}).
		Scan(&m.origin, &m.seq, &m.revision, &m.at)
	m.answeredAt = time.Now()

	return m, err
}

// follows reports whether the sequence numbers and the clock have only moved on since the
// earlier reading.
func (m reading) follows(earlier reading) bool {
	elapsed := m.askedAt.Sub(earlier.answeredAt)
	return m.origin == earlier.origin && m.seq >= earlier.seq && m.at.Sub(earlier.at) > elapsed-clockTolerance
}

// writerWatch finds a reading whose writers have all ended. A transaction locks the
// sequence txsvc.seq before it takes a sequence number, and a table before it computes a
// row's times. It keeps both locks until it ends.
type writerWatch struct {
	safe reading
	// next becomes safe when the transactions in writers have ended.
	next    reading
	writers []string
}

// advance moves the safe reading on. now must have been read before the call.
func (s *writerWatch) advance(ctx context.Context, db *postgres.DB, now reading) error {
	withRows := now.revision != ""
	if s.safe.seq == now.seq && !withRows {
		s.safe = now
		return nil
	}

	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	var running []string
	var prepared bool
	err := db.Pool().QueryRow(ctx, selectWriters, stmt.Args{"with_rows": withRows}).Scan(&running, &prepared)
	if err != nil {
		return err
	}
	if !withRows {
		s.next.revision = "" // the query has left out some of its writers
	}

	// A crash of the server renames a prepared transaction, so each prepared one
	// may be among the earlier writers.
	wasRunning := func(writer string) bool { return slices.Contains(s.writers, writer) }
	switch {
	case len(running) == 0:
		*s = writerWatch{safe: now, next: now}
	case !prepared && !slices.ContainsFunc(running, wasRunning):
		*s = writerWatch{safe: s.next, next: now, writers: running}
	}

	return nil
}

package floors

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

const (
	// snapshotInterval is the time between two checks. A snapshot counts as old if
	// it was taken before the previous check.
	snapshotInterval = 3 * time.Second
	// minDeadRows is the number of dead rows from which an old snapshot matters.
	minDeadRows = 200
	// After the snapshot, the entries of dead rows stay in the indexes until the
	// next vacuum. Searches may pass maxLeftRows of them.
	maxLeftRows = 10_000
	// deadRowsPerLookup is the number of index entries that a scan passes for the cost
	// of one topic's lookup.
	deadRowsPerLookup = 200
)

// snapshotWatch finds out whether an old snapshot keeps dead rows in the tables.
type snapshotWatch struct {
	blockedSince time.Time // zero: no snapshot is old
	blockedXID   int64     // the next transaction id at that time
	hasDeadRows  bool      // txsvc.transactions needs floors

	isKnown       bool  // the server has answered the last check
	deadPublished int64 // rows of txsvc.published

	checkAt time.Time
	nextXID int64 // at the last check
}

func (h *snapshotWatch) check(ctx context.Context, db *postgres.DB) error {
	now := time.Now()
	if now.Before(h.checkAt) {
		return nil
	}
	h.checkAt = now.Add(snapshotInterval)

	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	var nextXID, age, deadRows, deadWatermarks int64
	err := db.Pool().QueryRow(ctx, selectOldestSnapshot).Scan(&nextXID, &age, &deadRows, &h.deadPublished, &deadWatermarks)
	if sessions.IsDenied(err) {
		*h = snapshotWatch{checkAt: now.Add(sessions.HiddenTTL)}
		return nil
	}
	if err != nil {
		return err
	}

	h.isKnown = true

	deadMessages := deadRows + h.deadPublished
	isBlocked := nextXID-age < h.nextXID && deadMessages+deadWatermarks >= minDeadRows
	h.nextXID = nextXID
	h.hasDeadRows = isBlocked || h.hasDeadRows && deadMessages > maxLeftRows

	switch {
	case !isBlocked:
		h.blockedSince = time.Time{}
	case h.blockedSince.IsZero(), nextXID-age > h.blockedXID: // or a newer snapshot has taken over
		h.blockedXID = nextXID
		h.blockedSince = now
	}

	return nil
}

// blockedTime returns for how long an old snapshot is known, or 0.
func (h *snapshotWatch) blockedTime() time.Duration {
	if h.blockedSince.IsZero() {
		return 0
	}
	return max(time.Since(h.blockedSince), time.Nanosecond)
}

// favoursScan returns the value of postgres.Floors.ScansTopics.
func (h *snapshotWatch) favoursScan(topics int) bool {
	return h.isKnown && topics > postgres.FewTopics && h.deadPublished < int64(topics)*deadRowsPerLookup
}

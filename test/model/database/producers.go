package database

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// producer is the entry of a process that uses the database.
type producer struct {
	seenAt                  time.Time
	visible, ended, ceiling time.Time // see watermarks.Watermark
	passed                  time.Time
	exceptions              []time.Time
}

// coversRow reports whether the message of a tracked row is visible, according to
// the watermark of its process.
func (p *producer) coversRow(r *Row) bool {
	return r.CreatedAt.Before(p.visible) ||
		r.CreatedAt.Before(p.passed) && !slices.ContainsFunc(p.exceptions, r.CreatedAt.Equal)
}

// isVisible reports whether the message of a tracked row is visible. The caller
// holds the mutex.
func (d *Database) isVisible(r *Row) bool {
	p, ok := d.producers[txn.ProducerOf(r.MessageID)]
	return !ok || p.coversRow(r)
}

// read returns the transaction as readers see it. The caller holds the mutex.
func (d *Database) read(r *Row) txn.Transaction {
	t := r.Transaction
	if r.Tracked && d.isVisible(r) {
		t.Delivery = txn.DeliveryDelivered
	}
	return t
}

// makeExplicit turns a tracked row into an explicit one, whose message is pending.
func (r *Row) makeExplicit() {
	if r.Tracked {
		r.Tracked = false
		r.Attempts = 1
	}
}

// producerTable gives a process access to the table of processes; see
// watermarks.Database.
type producerTable struct{ s *Store }

// Write implements watermarks.Database.
func (t producerTable) Write(ctx context.Context, prefix string, w watermarks.Watermark) error {
	lost, err := statement(ctx, t.s, "watermark", prefix, func() bool {
		lost := t.s.d.writeWatermark(prefix, w)
		if t.s.w.Tracing() {
			t.s.w.Trace("database", "watermark of %s: %s, but %d from %s, ceiling %s, %v handed over, lost: %t",
				t.s.life.Name, formatSeconds(w.PassedBefore), len(w.Exceptions), formatSeconds(w.VisibleBefore),
				formatSeconds(w.Ceiling),
				w.HandOver, lost)
		}
		return lost
	})

	if err == nil && lost {
		return watermarks.ErrLost
	}
	return err
}

// writeWatermark stores a process's watermark, and hands over the rows that it names.
// lost reports that the previous watermark is no longer in the database; the
// new one is then not stored. The caller holds the mutex.
func (d *Database) writeWatermark(prefix string, w watermarks.Watermark) (lost bool) {
	before, known := d.producers[prefix]
	undo := []func(){func() {
		d.producers[prefix] = before
		if !known {
			delete(d.producers, prefix)
		}
	}}

	for _, id := range w.HandOver {
		if r := d.rows[id]; r != nil && r.Tracked {
			was := *r
			undo = append(undo, func() { *r = was })
			r.makeExplicit()
		}
	}

	p := producer{
		seenAt:     d.now(),
		visible:    w.VisibleBefore,
		ended:      w.EndedBefore,
		ceiling:    w.Ceiling,
		passed:     w.PassedBefore,
		exceptions: w.Exceptions,
	}
	if len(w.After) > 0 {
		lost = !known || !slices.ContainsFunc(w.After, before.ceiling.Equal)
	} else {
		if before.ceiling.After(p.ceiling) {
			p.passed = before.passed
			p.exceptions = before.exceptions
		}
		p.visible = later(p.visible, before.visible)
		p.ended = later(p.ended, before.ended)
		p.ceiling = later(p.ceiling, before.ceiling)
	}
	if !lost {
		d.producers[prefix] = p
	}

	if w.Durable {
		d.flush()
	} else {
		d.undoLog = append(d.undoLog, undo...)
	}

	for _, r := range d.trackedBy(prefix) {
		if !before.coversRow(r) && d.isVisible(r) {
			d.observer.Delivered(*r)
		}
	}

	return lost
}

// Last implements watermarks.Database.
func (t producerTable) Last(ctx context.Context, prefix string) (time.Time, error) {
	return statement(ctx, t.s, "last", prefix, func() time.Time { return t.s.d.producers[prefix].visible })
}

// HandOverSince implements watermarks.Database.
func (t producerTable) HandOverSince(ctx context.Context, prefix string, from, to time.Time) (int64, error) {
	return statement(ctx, t.s, "hand over", prefix, func() (n int64) {
		for _, r := range t.s.d.trackedBy(prefix) {
			if !r.CreatedAt.Before(from) && r.CreatedAt.Before(to) {
				r.makeExplicit()
				n++
			}
		}

		t.s.d.flush()
		return n
	})
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// tracks reports whether the row of an attempt can be tracked.
func (s *Store) tracks(a *txn.Attempt) bool {
	if a.Kind.Ordered || usesOutbox(a) && !a.WantsLease {
		return false
	}
	if s.Track(a.CreatedAt, a.Request.ID) {
		return true
	}

	s.d.mu.Lock()
	defer s.d.mu.Unlock()

	p := s.d.producers[txn.ProducerOf(a.Half.UniqKey)]
	beyondCeiling := !a.CreatedAt.Before(p.ceiling)
	passed := a.CreatedAt.Before(p.passed)
	return s.d.bugs.Ceiling && beyondCeiling || s.d.bugs.Mark && passed
}

func formatSeconds(t time.Time) string { return t.Format("05.000000") }

// trackedBy returns the tracked rows of a process. The caller holds the mutex.
func (d *Database) trackedBy(prefix string) []*Row {
	return d.where(func(r *Row) bool { return r.Tracked && txn.ProducerOf(r.MessageID) == prefix })
}

// Forget implements watermarks.Database. It does nothing, because no simulated
// process is silent for long enough to be deleted.
func (producerTable) Forget(context.Context, string) error { return nil }

// OwnHalf implements watermarks.Database.
func (t producerTable) OwnHalf(ctx context.Context, prefix, id, uniqKey string) (bool, error) {
	return statement(ctx, t.s, "own", uniqKey, func() bool {
		_, known := t.s.d.producers[prefix]
		r := t.s.d.rows[id]
		return known || r != nil && (r.MessageID == uniqKey || slices.Contains(r.Fenced, uniqKey))
	})
}

// UnderWay implements watermarks.Database.
func (t producerTable) UnderWay(ctx context.Context, prefix string, by time.Time) (bool, error) {
	return statement(ctx, t.s, "under way", prefix, func() bool {
		p, ok := t.s.d.producers[prefix]
		return ok && !p.ended.After(by) && p.seenAt.After(t.s.d.aLeaseAgo())
	})
}

// aLeaseAgo returns the time one lease ago, by the database's clock.
func (d *Database) aLeaseAgo() time.Time { return d.now().Add(-d.config.Timing.Lease()) }

// Silent implements watermarks.Database.
func (t producerTable) Silent(ctx context.Context) ([]string, error) {
	return statement(ctx, t.s, "silent", "", func() (gone []string) {
		for _, prefix := range sortedKeys(t.s.d.producers) {
			p := t.s.d.producers[prefix]
			if p.visible.Before(p.ceiling) && (t.s.d.bugs.Adopt || p.seenAt.Before(t.s.d.aLeaseAgo())) {
				gone = append(gone, prefix)
			}
		}
		return gone
	})
}

// Adopt implements watermarks.Database.
func (t producerTable) Adopt(ctx context.Context, prefix string) (int64, error) {
	d := t.s.d
	return statement(ctx, t.s, "adopt", prefix, func() (n int64) {
		p := d.producers[prefix]
		for _, r := range d.trackedBy(prefix) {
			visible := p.coversRow(r) || d.bugs.Exceptions && r.CreatedAt.Before(p.passed)
			beyondCeiling := !r.CreatedAt.Before(p.ceiling)
			leased := !d.bugs.Adopt && !r.Lease.Before(d.now())
			if visible || beyondCeiling || leased {
				continue
			}

			r.makeExplicit()
			if d.bugs.Adopt {
				r.Lease = d.aLeaseAgo()
			}
			d.flush()
			n++
			t.s.w.Trace(t.s.life.Name, "adopts %s", r.ID)
		}

		if d.bugs.Adopt {
			return max(n, 1) // or the service would search less and less often, and rarely meet a running delivery
		}
		return n
	})
}

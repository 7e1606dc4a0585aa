package watermarks

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const lease = 8 * time.Second

// flushed takes a snapshot and records that it is written.
func flushed(s *Tracker) snapshot {
	w := s.snapshot()
	s.markWritten(w)
	return w
}

// begin begins an attempt whose row is tracked.
func begin(t *testing.T, s *Tracker, id string) time.Time {
	t.Helper()
	began := s.Begin()
	if !s.Track(began, id) {
		t.Fatalf("the row of %s cannot be tracked", id)
	}
	return began
}

// A row is tracked only if it began between the watermark and the ceiling, all
// processes understand tracked rows, and no other attempt with its id is
// tracked.
func TestTrack(t *testing.T) {
	for name, row := range map[string]struct {
		before func(s *Tracker) time.Time
		want   bool
	}{
		"usual": {func(s *Tracker) time.Time {
			flushed(s)
			return s.Begin()
		}, true},
		"again, in another run": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			s.Track(began, "tx-1")
			return began
		}, true},
		"before the first flush": {func(s *Tracker) time.Time { return s.Begin() }, false},
		"a flush that is not known to be written": {func(s *Tracker) time.Time {
			s.snapshot()
			return s.Begin()
		}, false},
		"at the ceiling": {func(s *Tracker) time.Time {
			flushed(s)
			time.Sleep(ceilingLead)
			return s.Begin()
		}, false},
		"before the mark": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			time.Sleep(maxUntrackedHold)
			flushed(s)
			return began
		}, false},
		"before a mark that may be written": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			time.Sleep(maxUntrackedHold)
			s.snapshot()
			return began
		}, false},
		"an exception from the mark": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			time.Sleep(exceptionAge)
			flushed(s)
			return began
		}, true},
		"no exception any more": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			time.Sleep(exceptionAge)
			flushed(s)
			time.Sleep(maxUntrackedHold - exceptionAge)
			flushed(s)
			return began
		}, false},
		"before the mark, after an exception": {func(s *Tracker) time.Time {
			flushed(s)
			s.Track(s.Begin(), "tx-2")
			began := s.Begin()
			time.Sleep(maxUntrackedHold + time.Millisecond)
			flushed(s)
			return began
		}, false},
		"young": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			time.Sleep(maxUntrackedHold - time.Millisecond)
			flushed(s)
			return began
		}, true},
		"stopped": {func(s *Tracker) time.Time {
			flushed(s)
			s.stop()
			return s.Begin()
		}, false},
		"ended": {func(s *Tracker) time.Time {
			flushed(s)
			began := s.Begin()
			s.Untrack(began)
			return began
		}, false},
		"handed over": {func(s *Tracker) time.Time {
			flushed(s)
			began := begin(t, s, "tx-1")
			s.HandOver(began)
			return began
		}, false},
		"the id is tracked": {func(s *Tracker) time.Time {
			flushed(s)
			begin(t, s, "tx-1")
			return s.Begin()
		}, false},
		"the id's message is visible": {func(s *Tracker) time.Time {
			flushed(s)
			begin(t, s, "tx-1")
			s.Delivered("tx-1", time.Now(), lease)
			return s.Begin()
		}, false},
		"too many": {func(s *Tracker) time.Time {
			flushed(s)
			for range maxTrackedAttempts {
				s.Begin()
			}
			return s.Begin()
		}, false},
		"the clock was set back by much": {func(s *Tracker) time.Time {
			flushed(s)
			s.last += time.Minute.Microseconds()
			return s.Begin()
		}, false},
	} {

		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewTracker()
				began := row.before(s)
				if got := s.Track(began, "tx-1"); got != row.want {
					t.Errorf("got %t, want %t", got, row.want)
				}
			})
		})
	}
}

// The end of an attempt: how it affects the watermark, the memory, and the data
// that is written.
func TestEnds(t *testing.T) {
	at := time.Now
	for name, row := range map[string]struct {
		end    func(s *Tracker, began time.Time)
		holds  bool // the attempt holds the watermark back
		hand   bool // it is handed over
		logged bool // the flush stores when its message became visible
		ended  bool // its half message may be fenced
	}{
		"under way": {end: func(*Tracker, time.Time) {}, holds: true},
		"delivered": {
			end:    func(s *Tracker, _ time.Time) { s.Delivered("tx-1", at(), lease) },
			logged: true,
			ended:  true,
		},
		"rolled back": {
			end:   func(s *Tracker, began time.Time) { s.Untrack(began) },
			ended: true,
		},
		"handed over": {
			end:   func(s *Tracker, began time.Time) { s.HandOver(began) },
			hand:  true,
			ended: true,
		},
		"explicit": {
			end:   func(s *Tracker, _ time.Time) { s.HandOverRow("tx-1") },
			hand:  true,
			ended: true,
		},
		"in the place of a fence, under way": {end: func(s *Tracker, began time.Time) { s.Explicit(began) }},
		"in the place of a fence": {end: func(s *Tracker, began time.Time) {
			s.Explicit(began)
			if s.Delivered("tx-1", at(), lease) {
				t.Error("a row is taken for tracked that is not")
			}
			s.Untrack(began)
		}, ended: true},
		"delivered, then ended": {
			end:    func(s *Tracker, began time.Time) { s.Delivered("tx-1", at(), lease); s.Untrack(began) },
			logged: true,
			ended:  true,
		},
		"delivered, then handed over": {
			end:    func(s *Tracker, began time.Time) { s.Delivered("tx-1", at(), lease); s.HandOver(began) },
			logged: true,
			ended:  true,
		},
		"handed over, then ended": {
			end:   func(s *Tracker, began time.Time) { s.HandOver(began); s.Untrack(began) },
			hand:  true,
			ended: true,
		},
		"handed over twice": {
			end:   func(s *Tracker, began time.Time) { s.HandOver(began); s.HandOver(began) },
			hand:  true,
			ended: true,
		},
		"handed over, then claimed and delivered here": {end: func(s *Tracker, began time.Time) {
			s.HandOver(began)
			if s.Delivered("tx-1", at(), lease) {
				t.Error("a row needs no mark that was handed over")
			}
		}, hand: true, ended: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewTracker()
				flushed(s)
				began := begin(t, s, "tx-1")
				time.Sleep(maxUntrackedHold)

				row.end(s, began)
				w := flushed(s)

				if holds := w.visible <= micros(began); holds != row.holds {
					t.Errorf("the watermark is held back: got %t, want %t", holds, row.holds)
				}
				if ended := w.ended > micros(began); ended != row.ended {
					t.Errorf("ended: got %t, want %t", ended, row.ended)
				}
				if hand := len(w.handOvers) > 0; hand != row.hand {
					t.Errorf("handed over: got %t, want %t", hand, row.hand)
				}
				if logged := VisibleAt(w.times, began).Equal(time.Now()); logged != row.logged {
					t.Errorf("time written: got %t, want %t", logged, row.logged)
				}
				if left := len(s.attempts); row.ended != (left == 0) ||
					row.ended && len(s.tracked)+len(s.handOvers) > 0 {
					t.Errorf("in memory: got %d attempts, %d tracked, %d to be handed over",
						left, len(s.tracked), len(s.handOvers))
				}
			})
		})
	}
}

// A slow attempt is an exception until it ends. The watermark passes it, and
// later messages count as visible.
func TestException(t *testing.T) {
	for name, row := range map[string]struct {
		age       time.Duration
		end       func(s *Tracker, began time.Time)
		exception bool // the attempt is an exception
		late      bool // the time when its message became visible gets its own entry in txsvc.visible
	}{
		"young":     {exceptionAge - time.Millisecond, func(*Tracker, time.Time) {}, false, false},
		"under way": {exceptionAge, func(*Tracker, time.Time) {}, true, false},
		"for long":  {time.Hour, func(*Tracker, time.Time) {}, true, false},
		"delivered": {
			exceptionAge,
			func(s *Tracker, _ time.Time) { s.Delivered("tx-1", time.Now(), lease) },
			false,
			true,
		},
		"rolled back":   {exceptionAge, func(s *Tracker, began time.Time) { s.Untrack(began) }, false, false},
		"handed over":   {exceptionAge, func(s *Tracker, began time.Time) { s.HandOver(began) }, false, false},
		"given back":    {exceptionAge, func(s *Tracker, _ time.Time) { s.HandOverRow("tx-1") }, false, false},
		"explicit":      {exceptionAge, func(s *Tracker, began time.Time) { s.Explicit(began) }, true, false},
		"long explicit": {maxUntrackedHold, func(s *Tracker, began time.Time) { s.Explicit(began) }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewTracker()
				flushed(s)
				began := begin(t, s, "tx-1")
				later := begin(t, s, "tx-2")
				s.Delivered("tx-2", time.Now(), lease)
				time.Sleep(row.age)

				first := flushed(s)
				if passed := first.passed > micros(later); passed != (row.age >= exceptionAge) {
					t.Fatalf("the watermark passes what is visible: got %t", passed)
				}
				if first.visible != micros(began) || first.ended != micros(began) {
					t.Errorf("got visible before %d, ended before %d, want %d for both",
						first.visible, first.ended, micros(began))
				}

				row.end(s, began)
				w := s.snapshot()
				// Too late for the snapshot; matters only if the attempt has
				// not ended yet.
				s.Delivered("tx-1", time.Now(), lease)
				s.markWritten(w)
				if got := slices.Contains(w.exceptions, began); got != row.exception || len(w.exceptions) > 1 {
					t.Errorf("exceptions: got %v, want %s among them: %t", w.exceptions, began, row.exception)
				}
				if late := w.watermark(false).Late; (len(late) == 1) != row.late ||
					row.late && late[0] != (Late{began, fromMicros(micros(time.Now()))}) {
					t.Errorf("times of earlier exceptions: got %v, want one: %t", late, row.late)
				}

				last := flushed(s)
				if row.age < maxUntrackedHold && last.visible <= micros(began) != (name == "explicit") ||
					last.visible > last.passed {
					t.Errorf("at the end: got visible before %d, passed %d", last.visible, last.passed)
				}
			})
		})
	}
}

// Only the oldest attempts become exceptions, up to a limit. The next slow
// attempt holds the watermark back until one of them ends.
func TestManyExceptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewTracker()
		flushed(s)
		var began []time.Time
		for i := range maxExceptions + 2 {
			began = append(began, begin(t, s, fmt.Sprint(i)))
		}
		time.Sleep(exceptionAge + time.Millisecond)

		want := func(from int) {
			t.Helper()
			w := flushed(s)
			if !slices.Equal(w.exceptions, began[from:from+maxExceptions]) || w.visible != micros(began[from]) ||
				w.passed != micros(began[from+maxExceptions]) {
				t.Errorf("got the watermark %d, visible before %d, but %v", w.passed, w.visible, w.exceptions)
			}
		}

		want(0)
		want(0)
		s.Delivered("0", time.Now(), lease)
		want(1)
	})
}

// If a message became visible after the first lease, another process may have
// claimed its row, so the row needs a delivered mark as well.
func TestDeliveredLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewTracker()
		flushed(s)
		began := begin(t, s, "tx-1")

		if s.Delivered("tx-1", began.Add(lease), lease) {
			t.Error("got true a lease after the beginning")
		}
		if got := s.VisibleAt("tx-1"); !got.Equal(began.Add(lease)) {
			t.Errorf("visible at: got %s, want %s", got, began.Add(lease))
		}

		begin(t, s, "tx-2")
		if !s.Delivered("tx-2", began.Add(lease-time.Millisecond), lease) {
			t.Error("got false before the lease had ended")
		}
	})
}

// Ended attempts do not pile up in memory while no flush succeeds.
func TestMemoryWithoutFlushes(t *testing.T) {
	t.Parallel()
	s := NewTracker()
	flushed(s)

	for i := range 1000 {
		began := s.Begin()
		if i%2 == 0 && !s.Track(began, fmt.Sprint(i)) {
			t.Fatal("not tracked")
		}
		s.Untrack(began)
	}

	if len(s.attempts)+len(s.tracked) > 0 {
		t.Errorf("got %d attempts and %d tracked, want none", len(s.attempts), len(s.tracked))
	}
}

// The last flush leaves other processes nothing to adopt, unless a tracked row
// is under way, or is visible but not before the watermark.
func TestLastFlush(t *testing.T) {
	for name, row := range map[string]struct {
		before func(s *Tracker)
		want   bool // other processes have to look for rows to adopt
	}{
		"nothing":             {func(*Tracker) {}, false},
		"an explicit attempt": {func(s *Tracker) { s.Begin() }, false},
		"visible": {
			func(s *Tracker) { begin(t, s, "tx-1"); s.Delivered("tx-1", time.Now(), lease) },
			false,
		},
		"handed over": {func(s *Tracker) { s.HandOver(begin(t, s, "tx-1")) }, false},
		"under way":   {func(s *Tracker) { begin(t, s, "tx-1") }, true},
		"visible behind one that is under way": {func(s *Tracker) {
			begin(t, s, "tx-1")
			begin(t, s, "tx-2")
			s.Delivered("tx-2", time.Now(), lease)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewTracker()
				before := flushed(s)

				row.before(s)
				s.stop()
				w := flushed(s)
				if got := w.visible < w.ceiling; got != row.want || w.ceiling < before.ceiling {
					t.Errorf("got visible before %d of the ceiling %d (before: %d), want something left: %t",
						w.visible, w.ceiling, before.ceiling, row.want)
				}
			})
		})
	}
}

// After a large step back of the clock, created_at is still about right, start
// times stay unique, and other attempts continue.
func TestClockSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewTracker()
		flushed(s)
		early := s.Begin() // the clock shows this time again after its step back
		s.last += time.Hour.Microseconds()

		begun := s.Begin()
		if age := time.Since(begun); age < -time.Second || age > time.Second || begun.Equal(early) {
			t.Errorf("got %s, want about the present, and not %s", begun, early)
		}

		s.Untrack(begun)
		s.HandOver(begun)
		if s.find(early) == nil {
			t.Error("the attempt with that time is gone")
		}

		time.Sleep(time.Hour)
		flushed(s)
		begin(t, s, "tx-1")
	})
}

// Start times are unique, even if many attempts begin in the same microsecond.
func TestBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewTracker()
		last := s.Begin()
		for range 100 {
			next := s.Begin()
			if !next.After(last) {
				t.Fatalf("got %s after %s", next, last)
			}
			last = next
		}

		if w := s.snapshot(); s.Begin().UnixMicro() < w.ceiling-ceilingLead.Microseconds() {
			t.Error("an attempt begins before the watermark")
		}
	})
}

// spec is a simple model of the state of database and broker.
type spec struct {
	rows                    map[string]*specRow
	visible, ended, ceiling int64
	passed                  int64
	exceptions              []time.Time
	exceptionLimit          int
	logs                    map[int64][]byte    // entries of txsvc.visible, by their column "before"
	late                    map[int64]time.Time // when messages of former exceptions became visible, by created
}

type specRow struct {
	created int64
	tracked bool
	visible int64
}

func (d *spec) apply(w snapshot) {
	if w.ceiling > d.ceiling {
		d.passed = w.passed
		d.exceptions = w.exceptions
	}
	d.visible = max(d.visible, w.visible)
	d.ended = max(d.ended, w.ended)
	d.ceiling = max(d.ceiling, w.ceiling)

	for _, a := range w.handOvers {
		if r := d.rows[a.id]; r != nil {
			r.tracked = false
		}
	}
	if _, ok := d.logs[w.passed]; !ok && len(w.times) > 0 {
		d.logs[w.passed] = w.times
	}
	for _, l := range w.watermark(false).Late {
		d.late[micros(l.CreatedAt)] = l.VisibleAt
	}
}

// isVisible is the condition by which SQL statements find visible messages.
func (d *spec) isVisible(r *specRow) bool {
	return r.created < d.passed && !slices.Contains(d.exceptions, fromMicros(r.created))
}

// loggedAt returns when a row's message became visible. It picks the entry as
// the SQL statements do.
func (d *spec) loggedAt(created int64) time.Time {
	if at, ok := d.late[created]; ok {
		return at
	}

	first := int64(0)
	for before := range d.logs {
		if before > created && (first == 0 || before < first) {
			first = before
		}
	}
	return VisibleAt(d.logs[first], fromMicros(created))
}

// check compares what the model's watermark claims with the real state of each
// row. The claims must hold even if the process dies now.
func (d *spec) check(open map[string]time.Time) error {
	for id, r := range d.rows {
		switch {
		case !r.tracked:
		case d.isVisible(r) && r.visible == 0:
			return fmt.Errorf("%s counts as visible, and is not", id)
		case r.created < d.visible && !d.isVisible(r):
			return fmt.Errorf("%s began before visible_before, and does not count as visible", id)
		case d.isVisible(r) && d.loggedAt(r.created).UnixMicro() != r.visible:
			return fmt.Errorf("%s: the time is %s, want %d", id, d.loggedAt(r.created), r.visible)
		case r.created >= d.ceiling:
			return fmt.Errorf("%s would not be found: it is beyond the ceiling", id)
		}
	}

	for id, began := range open {
		if micros(began) < d.ended {
			return fmt.Errorf("%s may be fenced, and is under way", id)
		}
	}

	if len(d.exceptions) > d.exceptionLimit {
		return fmt.Errorf("%d exceptions, want %d at most", len(d.exceptions), d.exceptionLimit)
	}
	return nil
}

// Attempts, ends and flushes come at random, and some flushes are lost, late or
// unanswered. No row may count as visible whose message is not.
func TestSelfRandomly(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) { runRandomSteps(t, seed) })
	}
}

func runRandomSteps(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 1))
	s := NewTracker()
	d := &spec{rows: make(map[string]*specRow), logs: make(map[int64][]byte), late: make(map[int64]time.Time)}
	s.exceptionLimit = 1 + random.IntN(10)
	d.exceptionLimit = s.exceptionLimit
	open := make(map[string]time.Time) // attempts under way
	var late []snapshot                // flushes that timed out, and that the database may still execute

	pick := func(written bool) (string, bool) {
		for id := range open { // in a random order
			if (d.rows[id] != nil) == written {
				return id, true
			}
		}
		return "", false
	}

	flushing := false // only one flush runs at a time
	var act func(n int)
	act = func(n int) {
		switch random.IntN(12) {
		case 0, 1:
			open[fmt.Sprint(n)] = s.Begin()
		case 2, 3, 4: // the row is committed
			if id, ok := pick(false); ok {
				d.rows[id] = &specRow{created: micros(open[id]), tracked: s.Track(open[id], id)}
			}
		case 5: // the local transaction fails
			if id, ok := pick(false); ok {
				if random.IntN(2) == 0 {
					s.Track(open[id], id)
				}
				s.Untrack(open[id])
				delete(open, id)
			}
		case 6, 7: // the message is visible
			if id, ok := pick(true); ok {
				d.rows[id].visible = micros(time.Now())
				s.Delivered(id, time.Now(), lease)
				s.Untrack(open[id])
				delete(open, id)
			}
		case 8:
			if id, ok := pick(true); ok {
				s.HandOver(open[id])
				delete(open, id)
			}
		case 9: // the lease is renewed
			if id, ok := pick(true); ok {
				d.rows[id].tracked = false
				s.HandOverRow(id)
				s.Untrack(open[id])
				delete(open, id)
			}
		case 10:
			if flushing {
				return
			}

			w := s.snapshot()
			flushing = true
			for i := range random.IntN(5) {
				act(1000*(n+1) + i)
			}
			flushing = false

			switch random.IntN(4) {
			case 0: // lost or late
				late = append(late, w)
			case 1: // executed, but not answered
				d.apply(w)
			default:
				d.apply(w)
				s.markWritten(w)
			}
		case 11:
			if len(late) > 0 && random.IntN(2) == 0 {
				d.apply(late[0])
				late = late[1:]
			}
			time.Sleep(time.Duration(random.Int64N(int64(200 * time.Millisecond))))
		}
	}

	for n := range 400 {
		act(n)
		if err := d.check(open); err != nil {
			t.Fatalf("seed %d, step %d: %v", seed, n, err)
		}
	}

	for id, began := range open {
		if d.rows[id] != nil {
			s.HandOver(began)
		}
		s.Untrack(began)
		delete(open, id)
	}

	s.stop()
	for more := true; more; {
		more = s.hasHandOvers()
		w := s.snapshot()
		d.apply(w)
		s.markWritten(w)
	}

	if err := d.check(open); err != nil {
		t.Fatalf("seed %d, at the end: %v", seed, err)
	}
	if d.visible < d.ceiling || len(s.attempts)+len(s.tracked)+len(s.handOvers) > 0 {
		t.Fatalf("seed %d: at the end %d is visible of %d; in memory are %d attempts, %d tracked, %d to be handed over",
			seed, d.visible, d.ceiling, len(s.attempts), len(s.tracked), len(s.handOvers))
	}
}

// VisibleAt finds exactly the times that appendTimes has written, and does not
// panic on arbitrary bytes.
func FuzzVisibleAt(f *testing.F) {
	f.Add([]byte{1, 2, 3, 4, 5, 6, 7, 8}, int64(1_700_000_000_000_000))
	f.Fuzz(func(t *testing.T, steps []byte, start int64) {
		VisibleAt(steps, fromMicros(start))
		start &= 1<<60 - 1

		var times []byte
		want := make(map[int64]int64)
		before := int64(0)
		created := start
		for i, step := range steps {
			created += int64(step) + 1
			// Sometimes before created, because the clock may be set back.
			want[created] = created + int64(step)*1000 - int64(i)*100
			times = appendTimes(times, before, created, want[created])
			before = created
		}

		for created, visible := range want {
			if got := VisibleAt(times, fromMicros(created)); got.UnixMicro() != visible {
				t.Fatalf("got %s, want %s", got, fromMicros(visible))
			}
			if _, known := want[created+1]; !known && !VisibleAt(times, fromMicros(created+1)).IsZero() {
				t.Fatal("a time is found for a row that is not there")
			}
		}
	})
}

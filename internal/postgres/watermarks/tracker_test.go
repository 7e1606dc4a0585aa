package watermarks_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
)

// fakeDatabase is a fake Database that keeps the last watermark written.
type fakeDatabase struct {
	watermarks.Database
	last watermarks.Watermark
	err  error       // returned by the next Write, which still stores its watermark
	down atomic.Bool // no Write is executed
}

func (f *fakeDatabase) Write(_ context.Context, _ string, w watermarks.Watermark) error {
	if f.down.Load() {
		return errors.New("away")
	}
	f.last = w
	err := f.err
	f.err = nil
	return err
}

func (*fakeDatabase) Forget(context.Context, string) error { return nil }

// tracking returns a registered process.
func tracking(t *testing.T) (*watermarks.Producers, *fakeDatabase) {
	t.Helper()
	return trackingWithLog(t, slog.DiscardHandler)
}

func trackingWithLog(t *testing.T, log slog.Handler) (*watermarks.Producers, *fakeDatabase) {
	t.Helper()
	f := &fakeDatabase{}
	p := watermarks.On(f, watermarks.NewTracker(), slog.New(log))
	if err := p.Register(t.Context(), "p"); err != nil {
		t.Fatal(err)
	}
	return p, f
}

func track(t *testing.T, p *watermarks.Producers, id string) (began time.Time) {
	t.Helper()
	began = p.Begin()
	if !p.Track(began, id) {
		t.Fatalf("%s is not tracked", id)
	}
	return began
}

func flush(t *testing.T, p *watermarks.Producers) {
	t.Helper()
	if err := p.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// The process forgets a row that is handed over, and the watermark passes the
// row. If a crash undid the handover, the row would count as visible.
func TestHandedOverForGood(t *testing.T) {
	p, f := tracking(t)
	began := track(t, p, "tx-1")
	p.HandOver(began)

	f.err = errors.New("no answer")
	if err := p.Flush(t.Context()); err == nil {
		t.Fatal("got no error")
	}

	for range 2 {
		if diff := cmp.Diff([]string{"tx-1"}, f.last.HandOver); diff != "" || !f.last.Durable {
			t.Errorf("handed over, durable: %t (-want +got):\n%s", f.last.Durable, diff)
		}
		flush(t, p)
	}
	if f.last.HandOver != nil || f.last.Durable || !f.last.VisibleBefore.After(began) {
		t.Errorf("got %+v, want a watermark after %s", f.last, began)
	}
}

// When a process stops, an attempt without a tracked row does not hold back the
// last watermark. Otherwise later messages would not count as visible.
func TestLastWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := tracking(t)
		ctx, cancel := context.WithCancel(t.Context())
		p.Begin()
		began := track(t, p, "tx-1")
		p.Delivered("tx-1", time.Now(), time.Minute)

		cancel()
		p.KeepTrack(ctx)
		if !f.last.VisibleBefore.After(began) || !f.last.Ceiling.Equal(f.last.VisibleBefore) {
			t.Errorf("got %+v, want nothing left, and a watermark after %s", f.last, began)
		}
	})
}

// If a tracked row is under way when the process ends, the last watermark
// leaves it for other processes to adopt.
func TestLastWatermarkLeavesSomething(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := tracking(t)
		ctx, cancel := context.WithCancel(t.Context())
		began := track(t, p, "tx-1")

		cancel()
		p.KeepTrack(ctx)
		if f.last.VisibleBefore.After(began) || !f.last.Ceiling.After(began) {
			t.Errorf("got %+v, want a watermark up to %s, and a ceiling after it", f.last, began)
		}
		if p.Track(p.Begin(), "tx-2") {
			t.Error("a row is tracked after the end")
		}
	})
}

// Each flush has a higher ceiling than the previous one, even while an attempt
// holds the watermark back. So the process notices when the database has lost a
// flush, and the handovers in it.
func TestFlushesAreToldApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := tracking(t)
		track(t, p, "tx-1")

		var before watermarks.Watermark
		for range 3 { // the fake clock does not move between these flushes
			flush(t, p)
			if !f.last.Ceiling.After(before.Ceiling) ||
				!before.Ceiling.IsZero() && !slices.Contains(f.last.After, before.Ceiling) {
				t.Errorf("after a flush with the ceiling %s: got %+v", before.Ceiling, f.last)
			}
			before = f.last
		}
	})
}

// The watermark passes the messages behind a slow attempt as soon as the
// attempt becomes an exception, even if no other attempt comes.
func TestBehindAnException(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := tracking(t)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			p.KeepTrack(ctx)
		}()
		time.Sleep(10 * time.Second) // the process is idle

		slow := track(t, p, "tx-1")
		began := track(t, p, "tx-2")
		p.Delivered("tx-2", time.Now(), time.Minute)
		time.Sleep(250 * time.Millisecond) // longer than exceptionAge, but shorter than heartbeatInterval
		synctest.Wait()
		if !f.last.PassedBefore.After(began) || !slices.Equal(f.last.Exceptions, []time.Time{slow}) {
			t.Errorf("got %+v, want a watermark after %s", f.last, began)
		}

		p.Untrack(slow)
		cancel()
		<-done
	})
}

// There is one warning when watermarks fail for long, and one message when they
// succeed again.
func TestFailingFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		p, f := trackingWithLog(t, slog.NewTextHandler(&logged, nil)) // without debug messages
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			p.KeepTrack(ctx)
		}()
		defer func() {
			cancel()
			<-done
		}()

		for _, step := range []struct {
			name        string
			down        time.Duration
			warns, ends int
		}{
			{"short", 4 * time.Second, 0, 0},
			{"long", time.Hour, 1, 1},
			{"soon after a long one", 30 * time.Second, 1, 1},
			{"again and again", 30 * time.Second, 0, 0}, // less than a minute since the last warning
			{"later", time.Hour, 1, 1},
		} {
			logged.Reset()
			f.down.Store(true)
			time.Sleep(step.down)
			f.down.Store(false)
			time.Sleep(time.Second)
			synctest.Wait()

			warns := strings.Count(logged.String(), "level=WARN")
			ends := strings.Count(logged.String(), "recorded again")
			if warns != step.warns || ends != step.ends {
				t.Errorf("%s: got %d warnings and %d ends, want %d and %d:\n%s",
					step.name, warns, ends, step.warns, step.ends, logged.String())
			}
		}
	})
}

package repeats

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		h := New(slog.NewTextHandler(&out, nil))
		log := slog.New(h)
		check := func(want ...string) {
			t.Helper()
			synctest.Wait()

			// The handler's timers write to out under this lock.
			h.mu.Lock()
			defer h.mu.Unlock()

			var got []string
			for line := range strings.Lines(out.String()) {
				_, record, _ := strings.Cut(strings.TrimSpace(line), "msg=")
				got = append(got, record)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			out.Reset()
		}

		for i := range 10_000 {
			log.Warn("failed", "id", i, "error", fmt.Errorf("no reply to %d", i))
		}
		log.Warn("failed", "error", errors.New("full"))
		log.Warn("failed", "broker", "b", "error", errors.New("full"))
		check(`failed id=0 error="no reply to 0"`, "failed error=full", "failed broker=b error=full")

		for range 2 {
			log.Error("parked", "error", errors.New("large"))
			log.Warn("moved")
			check("parked error=large", "moved")
		}

		time.Sleep(Interval)
		check(`failed id=9999 error="no reply to 9999" repeated=9999`)

		// A cause without repeats is forgotten.
		for range 3 {
			log.Warn("failed", "error", errors.New("full"))
		}
		h.Flush()
		check("failed error=full", "failed error=full repeated=2")
	})
}

func TestManyCauses(t *testing.T) {
	var out strings.Builder
	h := New(slog.NewTextHandler(&out, nil))
	defer h.Flush()

	for topic := range 5 * maxCauses {
		slog.New(h).Warn("failed", "topic", topic, "error", errors.New("full"))
	}

	if got := strings.Count(out.String(), "\n"); got != maxCauses+1 {
		t.Errorf("got %d records, want %d", got, maxCauses+1)
	}
}

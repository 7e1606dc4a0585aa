// Package repeats keeps a repeated warning from flooding the log. The first
// warning with a cause is logged at once. Further ones are counted, and logged as
// one record with the attribute "repeated".
package repeats

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// Interval is the time between two records about one cause.
const Interval = 30 * time.Second

// maxCauses bounds the memory. Further warnings are counted by their message alone.
const maxCauses = 1000

// Handler is a slog.Handler that counts repeated warnings with an attribute "error".
// Other records pass unchanged. It is safe for concurrent use.
type Handler struct {
	slog.Handler

	mu      sync.Mutex
	byCause map[string]*series
}

// series has the warnings with one cause that were not logged.
type series struct {
	count int
	last  slog.Record
	timer *time.Timer
}

// New returns a Handler that writes to next. Call Flush before the process ends.
func New(next slog.Handler) *Handler {
	return &Handler{Handler: next, byCause: make(map[string]*series)}
}

// Handle implements slog.Handler.
func (h *Handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn {
		if cause, ok := causeOf(r); ok && h.countRepeat(cause, r) {
			return nil
		}
	}

	return h.Handler.Handle(ctx, r)
}

// countRepeat counts the record if its cause is known, and reports whether it was.
func (h *Handler) countRepeat(cause string, r slog.Record) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.byCause[cause] == nil && len(h.byCause) >= maxCauses {
		cause = r.Message
	}

	if s := h.byCause[cause]; s != nil {
		s.count++
		s.last = r.Clone()
		return true
	}

	h.byCause[cause] = &series{timer: time.AfterFunc(Interval, func() { h.endInterval(cause) })}

	return false
}

// endInterval logs the repeats of a cause, or forgets the cause if there were none.
func (h *Handler) endInterval(cause string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	s := h.byCause[cause]
	if s == nil || s.count == 0 {
		delete(h.byCause, cause)
		return
	}

	h.logCount(s)
	s.timer.Reset(Interval)
}

// Flush logs all counts, and forgets their causes.
func (h *Handler) Flush() {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, s := range h.byCause {
		s.timer.Stop()
		if s.count > 0 {
			h.logCount(s)
		}
	}
	clear(h.byCause)
}

func (h *Handler) logCount(s *series) {
	s.last.AddAttrs(slog.Int("repeated", s.count))
	_ = h.Handler.Handle(context.Background(), s.last) // slog.Logger ignores this error, too
	s.count = 0
}

// causeOf returns a text that is equal for warnings with the same message, place
// and innermost error. hasError is false for a warning without an error.
func causeOf(r slog.Record) (cause string, hasError bool) {
	parts := []string{r.Message}
	for attr := range r.Attrs {
		switch attr.Key {
		case "broker", "topic", "kind", "group":
			parts = append(parts, attr.Value.String())
		case "error":
			if err, ok := attr.Value.Any().(error); ok {
				parts = append(parts, wordsOf(err)...)
				hasError = true
			}
		}
	}

	return strings.Join(parts, " "), hasError
}

// wordsOf returns the words of the innermost error, except those with digits,
// such as ids, offsets and ports.
func wordsOf(err error) []string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}

	return slices.DeleteFunc(strings.Fields(err.Error()), func(word string) bool {
		return strings.ContainsAny(word, "0123456789")
	})
}

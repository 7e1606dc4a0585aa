package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/txsvc/txsvc/internal/server"
)

// logger returns the logger of a command that a person watches. It prints plain
// sentences to w, unless the user has asked for JSON or another format.
func (o output) logger(settings server.Logging, w io.Writer) *slog.Logger {
	if o.json || o.hasLogFormat {
		return settings.Logger(w)
	}

	return slog.New(&plainHandler{w: w, level: settings.Level()})
}

// hasLogFormat reports whether a flag or the environment sets the format of the log.
func hasLogFormat(command *kong.Context) bool {
	return os.Getenv("TXSVC_LOG_FORMAT") != "" || slices.ContainsFunc(command.Path, func(p *kong.Path) bool {
		return p.Flag != nil && p.Flag.Name == "log-format"
	})
}

// plainHandler is a slog.Handler that prints each record as one sentence:
//
//	txsvc: warning: failed to read a queue; retrying (queue broker-a:3): connection refused
type plainHandler struct {
	w     io.Writer // must be safe for concurrent use
	level slog.Level
	attrs []slog.Attr
}

// Enabled implements slog.Handler.
func (h *plainHandler) Enabled(_ context.Context, level slog.Level) bool { return level >= h.level }

// WithAttrs implements slog.Handler.
func (h *plainHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &plainHandler{w: h.w, level: h.level, attrs: slices.Concat(h.attrs, attrs)}
}

// WithGroup implements slog.Handler. Sentences have no groups.
func (h *plainHandler) WithGroup(string) slog.Handler { return h }

// Handle implements slog.Handler.
func (h *plainHandler) Handle(_ context.Context, r slog.Record) error {
	var details []string
	var cause string
	for _, attr := range slices.AppendSeq(slices.Clone(h.attrs), r.Attrs) {
		value := printable(attr.Value.Resolve().String())
		if attr.Key == "error" {
			cause = ": " + value
		} else {
			details = append(details, strings.ReplaceAll(attr.Key, "_", " ")+" "+value)
		}
	}

	sentence := r.Message
	if len(details) > 0 {
		sentence += " (" + strings.Join(details, ", ") + ")"
	}

	switch {
	case r.Level >= slog.LevelError:
		sentence = "error: " + sentence
	case r.Level >= slog.LevelWarn:
		sentence = "warning: " + sentence
	}

	_, err := fmt.Fprintln(h.w, "txsvc:", sentence+cause)
	return err
}

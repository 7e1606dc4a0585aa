package operator

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/http/reply"
)

const (
	lineTimeout = time.Minute // how long a client may take to accept one line
	// The same after the stream was interrupted, so that a client that does not
	// read cannot delay a stop.
	lastLineTimeout = time.Second
)

var typeLines = []string{"application/x-ndjson"}

// lineStream is an answer of JSON lines that may take longer than the server
// allows for other answers. The status is sent with the first line, so an
// earlier error is still a problem document.
type lineStream struct {
	// ctx ends when the client is gone or does not read, when the service
	// begins to stop, and when a reload replaces the handler.
	ctx         context.Context
	cancel      context.CancelFunc
	watcherDone chan struct{} // closed when nothing but the handler uses conn

	w    http.ResponseWriter
	conn *http.ResponseController

	mu      sync.Mutex
	started bool
}

// openStream returns a stream that the caller has to close.
func (c *Config) openStream(w http.ResponseWriter, r *http.Request) *lineStream {
	s := &lineStream{w: w, conn: http.NewResponseController(w), watcherDone: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(r.Context())
	_ = s.conn.SetWriteDeadline(time.Time{})

	go func() {
		defer close(s.watcherDone)

		select {
		case <-c.Stopping:
		case <-c.Replaced:
		case <-s.ctx.Done():
		}

		s.cancel()
		_ = s.conn.SetWriteDeadline(time.Now().Add(lastLineTimeout))
	}()

	return s
}

// close leaves the connection enough time for the end of the answer, or for a
// problem document.
func (s *lineStream) close() {
	timeout := s.timeout()

	s.cancel()
	<-s.watcherDone

	_ = s.conn.SetWriteDeadline(time.Now().Add(timeout))
}

func (s *lineStream) timeout() time.Duration {
	if s.ctx.Err() != nil {
		return lastLineTimeout
	}
	return lineTimeout
}

// send sends one line at once. It is safe for concurrent use.
func (s *lineStream) send(line []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	_ = s.conn.SetWriteDeadline(time.Now().Add(s.timeout()))
	if !s.started {
		s.started = true
		reply.SetCommonHeaders(s.w.Header())
		s.w.Header()["Content-Type"] = typeLines
		s.w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds the lines back
		s.w.WriteHeader(http.StatusOK)
	}

	_, err := s.w.Write(append(line, '\n')) //nolint:gosec // JSON, which nosniff keeps browsers from reading as HTML
	if err != nil || s.conn.Flush() != nil {
		s.cancel()
	}

	if s.ctx.Err() == nil {
		// HTTP/2 resets a stream at its deadline even if nothing is being written.
		_ = s.conn.SetWriteDeadline(time.Time{})
	}
}

// fail returns the error if no line was sent yet. Otherwise it sends the
// problem document as the last line, and records the error for the log.
func (s *lineStream) fail(err error) error {
	if !s.started {
		return err
	}

	answer := reply.AnswerTo(err)
	s.send(lineJSON{Error: new(reply.ProblemOf(s.w, answer))}.encode())

	if rec, ok := s.w.(*reply.Recorder); ok && !errors.Is(err, errInterrupted) && !errors.Is(err, errReplayInterrupted) {
		rec.Err = err
		rec.Status = answer.Status
	}

	return nil
}

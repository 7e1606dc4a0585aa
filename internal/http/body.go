package http

import (
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/txn"
)

// maxBody is the size of the largest request body, in bytes. It has room for the largest payload (txn.MaxMessageSize)
// and for the arguments that are not sent to the broker.
const maxBody = 5 << 20

// firstRead is the most memory that a Content-Length alone makes the service allocate, in bytes.
const firstRead = 64 << 10

// maxBodies limits the memory for bodies and results of all requests together, in bytes. The first firstRead bytes of
// each body do not count, and neither do results within the default limit. Each body is copied on its way to broker and
// database, so the process needs several times as much memory.
const maxBodies = 128 << 20

// bodies counts the bytes that all requests together have reserved, to enforce maxBodies.
type bodies struct {
	held   atomic.Int64
	within time.Duration // how long a body may take to arrive
}

// registerBodies exports the reserved bytes and maxBodies as metrics.
func registerBodies(reg prometheus.Registerer, b *bodies) {
	limit := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "txsvc_bodies_bytes_limit", Help: "Limit of txsvc_bodies_bytes. Beyond it, requests are refused as overloaded.",
	})
	limit.Set(maxBodies)
	reg.MustRegister(limit, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "txsvc_bodies_bytes", Help: "Memory held by request bodies, not counting the first 64 KiB of each.",
	}, func() float64 { return float64(b.held.Load()) }))
}

// bodyShare counts the bytes of maxBodies that one request has reserved.
type bodyShare struct {
	of   *bodies
	held int64
}

// grow reserves more bytes for the request. It returns false if that exceeds maxBodies.
func (s *bodyShare) grow(bytes int) bool {
	s.held += int64(bytes)
	return s.of.held.Add(int64(bytes)) <= maxBodies
}

// growByResult reserves memory for a result, or for the largest possible one. Results within the default limit need no
// reservation, because the number of requests limits them.
func (s *bodyShare) growByResult(bytes int) error {
	if bytes > txn.DefaultResultLimit && !s.grow(bytes) {
		return errBodies
	}
	return nil
}

// free releases all bytes that the request has reserved.
func (s *bodyShare) free() { s.of.held.Add(-s.held) }

// bodyHandler is a handler that gets the body of its request.
type bodyHandler func(w http.ResponseWriter, r *http.Request, data []byte) error

// read returns a handler that reads the body for h, and keeps its memory reserved until h returns.
func (b *bodies) read(h bodyHandler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		share := &bodyShare{of: b}
		defer share.free()
		data, err := readBody(w, r, share)
		if err != nil {
			return err
		}
		return h(w, r, data)
	}
}

// readBody returns the body of a JSON request, and decompresses it if necessary. Its memory is not reused, because the
// payload is a part of it and may outlive the request.
func readBody(w http.ResponseWriter, r *http.Request, share *bodyShare) ([]byte, error) {
	if err := checkMediaType(r.Header); err != nil {
		return nil, err
	}
	compressed, err := isGzip(r.Header)
	if err != nil {
		w.Header().Set("Accept-Encoding", "gzip, identity") // only a 415 about the encoding has this header: RFC 9110, section 12.5.3
		return nil, err
	}
	if r.ContentLength > maxBody {
		return nil, errBodyTooLarge
	}
	if rec, ok := w.(*recorder); ok {
		rec.reading = true
	}
	conn := http.NewResponseController(w)
	_ = conn.SetReadDeadline(time.Now().Add(share.of.within)) // a slow body must not use up the time for the answer
	body, length := io.Reader(http.MaxBytesReader(w, r.Body, maxBody)), r.ContentLength
	if compressed {
		inflated := inflate(body)
		defer inflated.giveBack()
		body, length = inflated, -1
	}
	data, err := readAll(body, length, share)
	_ = conn.SetReadDeadline(time.Time{}) // clears the deadline: net/http keeps reading to notice that the client hangs up
	for _, known := range []error{errBodies, errBodyTooLarge} {
		if errors.Is(err, known) {
			return nil, known
		}
	}
	if errors.Is(err, errGzip) {
		return nil, invalidBody("the body is not one whole gzip member, as its Content-Encoding says", err)
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, errBodyTooLarge
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, invalidBody("the body did not arrive in time", err)
	}
	if err != nil {
		return nil, invalidBody("the body could not be read to its end", err)
	}
	return data, nil
}

// maxDiscarded is the most that the service reads of a refused body, in bytes.
const maxDiscarded = 64 << 20

// discardBody reads the rest of a refused request. Otherwise a client that writes its whole body before it reads would
// see a broken connection and not the answer.
//
// There are two exceptions. A client that waits for permission to send (Expect: 100-continue) gets the answer in place
// of the permission. And if the body is larger than limit, in bytes, the connection is closed after the answer. The
// rest of the body has as much time to arrive as an accepted body.
func discardBody(w http.ResponseWriter, r *http.Request, within time.Duration, limit int64) {
	rec, ok := w.(*recorder)
	waits := r.Header.Get("Expect") != "" && (!ok || !rec.reading)
	if r.Body == nil || r.Body == http.NoBody || waits || r.ContentLength > limit {
		return
	}
	conn, end := http.NewResponseController(w), time.Now().Add(within)
	_, _ = conn.SetReadDeadline(end), conn.SetWriteDeadline(end.Add(within))
	_, _ = io.CopyN(io.Discard, r.Body, limit) // the answer is sent, so an error changes nothing
}

// errBodies refuses a large body or result that would exceed maxBodies.
var errBodies = &txn.Error{
	Code: txn.CodeOverloaded, Detail: "the bodies and results of the requests in flight are as large as this service takes on", RetryAfter: txn.RetrySoon,
}

var errBodyTooLarge = txn.Errorf(txn.CodePayloadTooLarge, "the body is larger than %d bytes", maxBody)

func invalidBody(message string, cause error) error {
	err := txn.Invalid(txn.FieldError{Message: message})
	err.Cause = cause
	return err
}

// readAll is like io.ReadAll, but reserves memory beyond firstRead in share. length is the expected length, or negative if it is
// not known.
func readAll(body io.Reader, length int64, share *bodyShare) ([]byte, error) {
	if length < 0 || length > firstRead {
		length = firstRead
	}
	data := make([]byte, 0, length+1) // with one more byte, the end is found without growing the slice
	for {
		n, err := body.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
		if err == io.EOF { //nolint:errorlint // io.Reader returns io.EOF unwrapped
			return data, nil
		}
		if err != nil {
			return nil, fmt.Errorf("reading the body: %w", err)
		}
		if len(data) < cap(data) {
			continue
		}
		before := cap(data)
		data = append(data, 0)[:len(data)]
		if !share.grow(cap(data) - before) {
			return nil, errBodies
		}
	}
}

// checkMediaType accepts nothing but JSON in UTF-8 (RFC 8259, section 8.1).
func checkMediaType(header http.Header) error {
	contentType := header.Get("Content-Type")
	if contentType == "application/json" {
		return nil
	}
	media, parameters, err := mime.ParseMediaType(contentType)
	isJSON := media == "application/json" || strings.Contains(media, "/") && strings.HasSuffix(media, "+json")
	if err != nil || !isJSON {
		return txn.Errorf(txn.CodeUnsupportedMedia, "the Content-Type must be application/json")
	}
	if charset, given := parameters["charset"]; given && !strings.EqualFold(charset, "utf-8") {
		return txn.Errorf(txn.CodeUnsupportedMedia, "the charset must be utf-8")
	}
	return nil
}

package input

import (
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// MaxBody is the size of the largest request body, in bytes. It has room for
// the largest payload (txn.MaxMessageSize) and for the arguments that are not
// sent to the broker.
const MaxBody = 5 << 20

// initialBufferSize is the most memory that a Content-Length alone makes the service
// allocate, in bytes.
const initialBufferSize = 64 << 10

// Bodies has the memory of all requests together. The first initialBufferSize
// bytes of each body do not count, and neither do answers of the usual size,
// because the number of requests limits them.
type Bodies struct {
	*quota.Pool
	Timeout time.Duration // how long a body may take to arrive
}

// ShareOf returns an empty share for the request. It counts towards the tenant
// of the request's key, or towards the key if that has no tenant.
func (b *Bodies) ShareOf(r *http.Request) *quota.Share {
	who := access.Of(r.Context())
	if tenant := who.OwnTenant(); tenant != "" {
		return b.ShareFor(tenant + "/")
	}

	return b.ShareFor(who.Who())
}

// RegisterMetrics exports the reserved bytes and their limit as metrics.
func RegisterMetrics(reg prometheus.Registerer, b *Bodies) {
	limit := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "txsvc_bodies_bytes_limit",
		Help: "Limit of txsvc_bodies_bytes. Beyond it, requests are refused as overloaded.",
	})
	limit.Set(quota.Requests)

	held := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "txsvc_bodies_bytes",
		Help: "Memory held by request bodies, not counting the first 64 KiB of each.",
	}, func() float64 { return float64(b.Held()) })

	reg.MustRegister(limit, held)
}

// BodyHandler is a handler that gets the body of its request.
type BodyHandler func(w http.ResponseWriter, r *http.Request, data []byte) error

// WithBody returns a handler that reads the body for h, and keeps its memory
// reserved until h returns.
func (b *Bodies) WithBody(h BodyHandler) reply.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		share := b.ShareOf(r)
		defer share.Free()

		data, err := b.Read(w, r, share)
		if err != nil {
			return err
		}

		return h(w, r, data)
	}
}

// Read returns the body of a JSON request, and decompresses it if
// necessary. Its memory is not reused, because the payload is a part of it and
// may outlive the request.
func (b *Bodies) Read(w http.ResponseWriter, r *http.Request, share *quota.Share) ([]byte, error) {
	if err := checkMediaType(r.Header); err != nil {
		return nil, err
	}

	compressed, err := isGzip(r.Header)
	if err != nil {
		// Only a 415 about the encoding has this header: RFC 9110, section 12.5.3.
		w.Header().Set("Accept-Encoding", "gzip, identity")
		return nil, err
	}

	if r.ContentLength > MaxBody {
		return nil, errBodyTooLarge
	}

	if rec, ok := w.(*reply.Recorder); ok {
		rec.BodyStarted = true
	}
	conn := http.NewResponseController(w)
	_ = conn.SetReadDeadline(time.Now().Add(b.Timeout)) // a slow body must not use up the time for the answer

	body := io.Reader(r.Body)
	length := r.ContentLength
	if length <= 0 { // net/http ends other bodies at their length
		body = http.MaxBytesReader(w, r.Body, MaxBody)
	}
	if compressed {
		inflated := inflate(body)
		defer inflated.release()
		body = inflated
		length = -1
	}

	data, err := readAll(body, length, share)
	// Clear the deadline: net/http keeps reading to notice that the client hangs up.
	_ = conn.SetReadDeadline(time.Time{})
	if err != nil {
		return nil, explainReadError(err)
	}

	return data, nil
}

// explainReadError turns an error of readAll into the error for the client.
func explainReadError(err error) error {
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)

	switch {
	case errors.Is(err, txn.ErrNoMemory):
		return txn.ErrNoMemory
	case errors.Is(err, errBodyTooLarge):
		return errBodyTooLarge
	case errors.Is(err, errGzip):
		return invalidBody("the body is not one whole gzip member, as its Content-Encoding says", err)
	case tooLarge:
		return errBodyTooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return invalidBody("the body did not arrive in time", err)
	default:
		return invalidBody("the body could not be read to its end", err)
	}
}

// MaxDiscarded is the most that the service reads of a refused body, in bytes.
const MaxDiscarded = 64 << 20

// DiscardBody reads the rest of a refused request. Otherwise a client that
// writes its whole body before it reads would see a broken connection and not
// the answer.
//
// There are two exceptions. A client that waits for permission to send (Expect:
// 100-continue) gets the answer in place of the permission. And if the body is
// larger than limit, in bytes, the connection is closed after the answer. The
// rest of the body has as much time to arrive as an accepted body.
func DiscardBody(w http.ResponseWriter, r *http.Request, timeout time.Duration, limit int64) {
	rec, ok := w.(*reply.Recorder)
	awaitsContinue := r.Header.Get("Expect") != "" && (!ok || !rec.BodyStarted)
	hasNoBody := r.Body == nil || r.Body == http.NoBody
	if hasNoBody || awaitsContinue || r.ContentLength > limit {
		return
	}

	conn := http.NewResponseController(w)
	end := time.Now().Add(timeout)
	_ = conn.SetReadDeadline(end)
	_ = conn.SetWriteDeadline(end.Add(timeout))

	_, _ = io.CopyN(io.Discard, r.Body, limit) // the answer is sent, so an error changes nothing
}

var errBodyTooLarge = txn.Errorf(txn.CodePayloadTooLarge, "the body is larger than %d bytes", MaxBody)

func invalidBody(message string, cause error) error {
	err := txn.Invalid(txn.FieldError{Message: message})
	err.Cause = cause
	return err
}

// readAll is like io.ReadAll, but reserves memory beyond initialBufferSize in share.
// length is the expected length, or negative if it is not known.
func readAll(body io.Reader, length int64, share *quota.Share) ([]byte, error) {
	size := int64(initialBufferSize)
	if length >= 0 {
		size = min(size, length)
	}

	data := make([]byte, 0, size+1) // with one more byte, the end is found without growing the slice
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
		data = grow(data, length)
		if !share.GrowOrFree(cap(data) - before) {
			return nil, txn.ErrNoMemory
		}
	}
}

// grow copies a full buffer into a larger one. It doubles towards a known length.
// Otherwise it takes the smaller steps of append, because the spare room would stay
// reserved for the whole request.
func grow(data []byte, length int64) []byte {
	if int64(len(data)) > length {
		return append(data, 0)[:len(data)]
	}
	return append(make([]byte, 0, min(2*int64(len(data)), length+1)), data...)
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

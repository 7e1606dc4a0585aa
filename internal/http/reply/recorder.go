package reply

import (
	"context"
	"net/http"
)

// Recorder is a ResponseWriter that collects facts about a request, for log and
// metrics.
type Recorder struct {
	http.ResponseWriter
	RequestID   string
	Principal   string // the principal's name; empty: none
	Tenant      string // the principal's tenant; empty: none
	BodyStarted bool   // a handler has begun to read the body
	CountErrors bool   // the route begins or decides transactions, or sends messages
	Status      int    // 0 until the header is written
	HungUp      bool   // the client hung up before the header was written
	Err         error
	EndSpan     func(route string, status int) // ends the request's span; nil: the request is not traced
	Context     context.Context                // ends when the client hangs up, or the request is over
}

// WriteHeader records the status.
func (r *Recorder) WriteHeader(status int) {
	if r.Status == 0 && status >= http.StatusOK {
		r.Status = status
		r.HungUp = r.Context != nil && r.Context.Err() != nil
	}

	r.ResponseWriter.WriteHeader(status)
}

// Write records the status 200, unless a header was written.
func (r *Recorder) Write(p []byte) (int, error) {
	if r.Status == 0 {
		r.Status = http.StatusOK
	}
	return r.ResponseWriter.Write(p) //nolint:wrapcheck // only passed on
}

// Unwrap lets http.ResponseController find the connection.
func (r *Recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

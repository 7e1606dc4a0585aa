package reply

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strconv"
)

// The media types of answers, and other values of headers. All answers share these
// slices, so nothing may change them.
var (
	TypeJSON    = []string{"application/json"}
	typeProblem = []string{"application/problem+json"}
	TypeYAML    = []string{"application/yaml"}

	noSniff = []string{"nosniff"}
	noStore = []string{"no-store"}
)

// SetCommonHeaders sets the headers of every answer: caches must not store it, and
// browsers must not guess its type.
func SetCommonHeaders(header http.Header) {
	header["X-Content-Type-Options"] = noSniff
	header["Cache-Control"] = noStore
}

// SetReplayed marks an answer that repeats an earlier one. Most bodies say so
// too, but rejections do not.
func SetReplayed(header http.Header) { header.Set("Idempotency-Replayed", "true") }

// Lenient encodes everything that a database or a local transaction returned,
// even duplicate names and invalid UTF-8. An error here would hide the outcome
// of the transaction.
var Lenient = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

// WriteJSON encodes v before it sends the status, so that an error can still
// become an answer.
func WriteJSON(w http.ResponseWriter, status int, contentType []string, v any) error {
	body, err := json.Marshal(v, Lenient)
	if err != nil {
		return fmt.Errorf("encoding an answer: %w", err)
	}

	Write(w, status, contentType, body)
	return nil
}

// Write sends an answer. It ignores errors of Write, because they mean that the
// client is gone.
func Write(w http.ResponseWriter, status int, contentType []string, body []byte) {
	header := w.Header()
	SetCommonHeaders(header)
	header["Content-Type"] = contentType
	header["Content-Length"] = []string{strconv.Itoa(len(body))} // net/http sets it only if the answer is not flushed

	w.WriteHeader(status)
	_, _ = w.Write(body) //nolint:gosec // nosniff keeps browsers from guessing another content type
}

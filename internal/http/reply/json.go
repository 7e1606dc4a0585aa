package reply

import (
	"encoding/json/jsontext"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Queue is the schema Queue of openapi.yaml.
type Queue struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
}

// QueueOf returns the JSON form of a queue.
func QueueOf(q txn.Queue) Queue { return Queue{Broker: q.Broker, ID: q.ID} }

// OptionalQueue returns the JSON form of a queue, or nil if the queue is not known.
func OptionalQueue(q txn.Queue) *Queue {
	if !q.IsKnown() {
		return nil
	}
	return new(QueueOf(q))
}

// Optional is a string that is null in JSON when it is empty.
type Optional string

// MarshalJSONTo implements json.MarshalerTo.
func (o *Optional) MarshalJSONTo(enc *jsontext.Encoder) error {
	if *o == "" {
		return enc.WriteToken(jsontext.Null)
	}
	return enc.WriteToken(jsontext.String(string(*o)))
}

// Instant is a time in UTC with microseconds, the precision of PostgreSQL. The
// zero time is null in JSON.
type Instant time.Time

// MarshalJSONTo writes the time in the format of RFC 3339.
func (i *Instant) MarshalJSONTo(enc *jsontext.Encoder) error {
	return enc.WriteValue(appendInstant(enc.AvailableBuffer(), time.Time(*i)))
}

// AppendText appends the text as a JSON string.
func AppendText(b []byte, text string) []byte {
	b, _ = jsontext.AppendQuote(b, text) // replaces bytes that are not UTF-8
	return b
}

// AppendOptional appends the text as a JSON string, or null if it is empty.
func AppendOptional(b []byte, text string) []byte {
	if text == "" {
		return append(b, "null"...)
	}
	return AppendText(b, text)
}

func appendInstant(b []byte, t time.Time) []byte {
	if t.IsZero() {
		return append(b, "null"...)
	}
	return t.UTC().AppendFormat(b, `"2006-01-02T15:04:05.000000Z"`)
}

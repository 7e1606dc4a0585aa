package pgtest

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

var serial atomic.Int64

// Order is a payload for the kind "orders".
const Order = `{"customer":"acme","currency":"EUR","items":[` +
	`{"sku":"pen","quantity":3,"amount_minor":150},{"sku":"ink","quantity":1,"amount_minor":900}]}`

// Attempt returns a new attempt with its own half message. The optional last
// argument replaces the kind's long timeout.
func Attempt(kind, id, payload string, timeouts ...time.Duration) *txn.Attempt {
	n := serial.Add(1)
	queue := txn.Queue{Broker: "broker-a", ID: int(n % 8)}

	k := &txn.Kind{Name: kind, Destination: txn.Destination{Topic: "topic-" + kind}, Timeout: Patience}
	k.Batch = true // the harder case; a batch of one is the same as no batch
	if len(timeouts) > 0 {
		k.Timeout = timeouts[0]
	}

	r := txn.Request{
		Kind:        kind,
		ID:          id,
		ShardKey:    "key-" + id,
		Payload:     json.RawMessage(payload),
		Tag:         "created",
		Keys:        []string{"k1", "k2"},
		Properties:  map[string]string{"source": "tests"},
		Traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
	}
	hash := sha256.Sum256(r.Payload)
	half := txn.Half{
		UniqKey:         fmt.Sprintf("%032X", n),
		Broker:          queue.Broker,
		CommitLogOffset: 1000 + n,
		QueueOffset:     n,
		TransactionID:   "t",
	}

	a := &txn.Attempt{
		Kind:        k,
		Request:     r,
		Fingerprint: hash[:16],
		Half:        half,
		CreatedAt:   time.Now(),
		Route:       txn.Route{Queue: queue, Selector: "hash", Reason: "fnv1a64(shard_key) mod 8"},
	}
	a.Message = txn.Message{
		UniqKey:     half.UniqKey,
		Topic:       k.Topic,
		Tag:         r.Tag,
		Keys:        r.Keys,
		ShardKey:    r.ShardKey,
		TxID:        id,
		Kind:        kind,
		Properties:  r.Properties,
		Traceparent: r.Traceparent,
		Body:        r.Payload,
		Queue:       queue,
	}

	return a
}

// StartTracking registers the store as a new process, so that its rows are tracked.
// It returns the prefix of the process's UNIQ_KEYs.
func (s *Store) StartTracking(t testing.TB) (prefix string) {
	t.Helper()

	s.prefix = fmt.Sprintf("0A0000010001%08X", serial.Add(1))
	if err := s.Register(t.Context(), s.prefix); err != nil {
		t.Fatal(err)
	}

	return s.prefix
}

// BeginTracked changes an attempt so that this process begins it now and tracks its
// row. It writes a watermark first.
func (s *Store) BeginTracked(t testing.TB, a *txn.Attempt) *txn.Attempt {
	t.Helper()

	a.Half.UniqKey = s.prefix + a.Half.UniqKey[len(s.prefix):]
	a.Message.UniqKey = a.Half.UniqKey

	// A watermark allows tracked rows for a few seconds, which a slow flush can use up.
	for {
		flushed := time.Now()
		if err := s.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}

		a.CreatedAt = s.Begin()
		if a.CreatedAt.Sub(flushed) < 2*time.Second {
			return a
		}
		s.Untrack(a.CreatedAt)
	}
}

// CommitTracked commits a new attempt of the kind "orders" whose row is tracked.
func (s *Store) CommitTracked(t testing.TB, id string) (*txn.Attempt, txn.Outcome) {
	t.Helper()

	a := s.BeginTracked(t, Attempt("orders", id, Order))
	o := s.Run(t.Context(), a)
	WantKind(t, o, txn.OutcomeCommitted)
	return a, o
}

// SameRequest returns another attempt at the same request, with its own half message.
func SameRequest(a *txn.Attempt) *txn.Attempt {
	return Attempt(a.Kind.Name, a.Request.ID, string(a.Request.Payload), a.Kind.Timeout)
}

// External changes an attempt so that it has an external kind whose participant
// can be asked.
func External(a *txn.Attempt) *txn.Attempt {
	a.Kind.Local = txn.LocalExternal
	a.Kind.External = txn.External{
		ExpiresAfter:  time.Hour,
		Checked:       true,
		CheckAfter:    time.Minute,
		CheckInterval: time.Minute,
	}
	return a
}

// Outbox changes an attempt so that it has no half message.
func Outbox(a *txn.Attempt) *txn.Attempt {
	a.Via = txn.ViaOutbox
	a.Half = txn.Half{
		UniqKey:         a.Half.UniqKey,
		Broker:          a.Half.Broker,
		CommitLogOffset: txn.NoHalf,
		QueueOffset:     txn.NoHalf,
	}
	return a
}

// Wait returns the next value from the channel, or fails the test after
// [Patience]. The argument what names the value in the failure.
func Wait[V any](t testing.TB, what string, from <-chan V) V {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(Patience):
		t.Fatalf("no %s within %s", what, Patience)
		panic("unreachable")
	}
}

// WantKind ends the test unless the outcome has this kind.
func WantKind(t testing.TB, o txn.Outcome, want txn.OutcomeKind) {
	t.Helper()
	if o.Kind != want {
		t.Fatalf("outcome: got %s (error %v), want %s", OutcomeNames[o.Kind], o.Err, OutcomeNames[want])
	}
}

// OutcomeNames has the names of the outcomes, for failure messages.
var OutcomeNames = map[txn.OutcomeKind]string{
	txn.OutcomeCommitted: "committed",
	txn.OutcomeRejected:  "rejected",
	txn.OutcomeTaken:     "taken",
	txn.OutcomeFailed:    "failed",
	txn.OutcomeUnknown:   "unknown",
	txn.OutcomePrepared:  "prepared",
}

// WantFailed ends the test unless the outcome is a failure with this code whose
// text contains the detail.
func WantFailed(t testing.TB, o txn.Outcome, code txn.Code, detail string) {
	t.Helper()
	WantKind(t, o, txn.OutcomeFailed)
	if txn.CodeOf(o.Err) != code || !strings.Contains(o.Err.Error(), detail) {
		t.Fatalf("error: got %v, want %s with %q", o.Err, code, detail)
	}
}

// WantResolution ends the test unless the two resolutions are equal.
func WantResolution(t testing.TB, got, want txn.Resolution) {
	t.Helper()
	names := []string{"undecided", "rollback", "commit", "delivered", "prepared"}
	if got != want {
		t.Fatalf("resolution: got %s, want %s", names[got], names[want])
	}
}

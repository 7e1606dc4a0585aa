package fingerprint

import (
	"encoding/json"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// TestByteHash: a repeated request matches a row with a hash of the
// raw bytes, even if it spells out defaults or leaves out nulls.
func TestByteHash(t *testing.T) {
	kind := &txn.Kind{Name: "k", Tag: "created"}
	stored := txn.Request{
		Kind:        "k",
		ShardKey:    "s",
		Payload:     json.RawMessage(`{"a": 1}`),
		SelectorArg: json.RawMessage("null"),
	}
	row := &txn.Transaction{Tag: "created", Fingerprint: byteHash(&stored)}

	for name, tc := range map[string]struct {
		change func(*txn.Request)
		same   bool
	}{
		"itself":              {func(*txn.Request) {}, true},
		"another id":          {func(r *txn.Request) { r.ID = "x" }, true},
		"no argument":         {func(r *txn.Request) { r.SelectorArg = nil }, true},
		"both null":           {func(r *txn.Request) { r.LocalArg = json.RawMessage("null") }, true},
		"the kind's own tag":  {func(r *txn.Request) { r.Tag = "created" }, true},
		"another tag":         {func(r *txn.Request) { r.Tag = "x" }, false},
		"another payload":     {func(r *txn.Request) { r.Payload = json.RawMessage(`{"a": 2}`) }, false},
		"another argument":    {func(r *txn.Request) { r.SelectorArg = json.RawMessage("1") }, false},
		"a tenant's":          {func(r *txn.Request) { r.Tenant = "acme" }, false},
		"with a later option": {func(r *txn.Request) { r.CheckAfter = 1 }, false},
	} {
		r := stored
		tc.change(&r)
		if got := Equal(For(&r, kind, row), row.Fingerprint); got != tc.same {
			t.Errorf("%s: got the same %t, want %t", name, got, tc.same)
		}
	}
}

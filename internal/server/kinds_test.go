package server

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

// Ordered kinds keep their queues by default. An explicit on_change applies
// only to the selector in which it stands.
func TestDefaultOfOnChange(t *testing.T) {
	for _, tt := range []struct {
		given   txn.OnChange
		ordered bool
		want    txn.OnChange
	}{
		{"", false, txn.OnChangeRemap},
		{"", true, txn.OnChangeRefuse},
		{txn.OnChangeRemap, true, txn.OnChangeRemap},
		{txn.OnChangeRefuse, false, txn.OnChangeRefuse},
	} {
		file := &config.File{Kinds: map[string]config.Kind{"k": {
			Kind: txn.Kind{
				Name:        "k",
				Destination: txn.Destination{Topic: "t"},
				Options:     txn.Options{Ordered: tt.ordered},
			},
			Local:    config.Local{Handler: "orders"},
			Selector: selector.Spec{Type: "hash", OnChange: tt.given},
		}}}

		code := Code{Handlers: map[string]Handler{"orders": {}}}
		kinds, _, err := code.Kinds(file)
		if err != nil {
			t.Fatal(err)
		}

		if got := kinds[0].OnChange; got != tt.want {
			t.Errorf("on_change %q, ordered %t: got %s, want %s", tt.given, tt.ordered, got, tt.want)
		}
	}
}

// TestTopicsArePlannedInLinearTime counts allocated bytes, because a pass over all kinds
// for each topic would copy their names.
func TestTopicsArePlannedInLinearTime(t *testing.T) {
	bytesFor := func(n int) uint64 {
		file := &config.File{Topics: make(map[string]config.Topic), Kinds: make(map[string]config.Kind)}
		for i := range n {
			name := fmt.Sprint("t", i)
			file.Topics[name] = config.Topic{Selector: selector.Spec{Type: "hash"}}

			var kind config.Kind
			kind.Topic = name
			kind.Body = txn.BodyResult
			file.Kinds[name] = kind
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		topics, err := Code{}.publishTopics(file)
		runtime.ReadMemStats(&after)

		if err != nil || !slices.Equal(topics[0].Declared.ResultKinds, []string{"t0"}) {
			t.Fatalf("got the error %v, or other result kinds than t0", err)
		}
		return after.TotalAlloc - before.TotalAlloc
	}

	if few, many := bytesFor(200), bytesFor(2000); many > 20*few {
		t.Errorf("got %d bytes for 2,000 topics and %d for 200, want at most 20 times as many", many, few)
	}
}

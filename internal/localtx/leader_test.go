package localtx

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Members of a batch get an answer even if their leader panics.
func TestLeaderPanics(t *testing.T) {
	t.Parallel()
	j := &batcher{stats: make(map[string]*kindStats)} // the nil Runner makes lead panic
	attempt := &txn.Attempt{Kind: &txn.Kind{Name: "kind"}}
	batch := []*member{{attempt: attempt}, {attempt: attempt, leads: make(chan bool, 1)}}
	func() {
		defer func() {
			if recover() == nil {
				t.Error("it did not panic")
			}
		}()
		j.lead(t.Context(), batch)
	}()
	select {
	case leads := <-batch[1].leads:
		if e := batch[1].ending; leads || e.kind != endFailed || txn.CodeOf(e.err) != txn.CodeInternal {
			t.Errorf("got %+v, leads %t, want an internal error", e, leads)
		}
	case <-time.After(10 * time.Second):
		t.Error("it waits for ever")
	}
}

package proxy

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// TestSetbacks: only an offset that no queue can give proves a loss.
func TestSetbacks(t *testing.T) {
	for name, tc := range map[string]struct {
		queues  int
		offsets []int64
		want    bool
	}{
		"a queue grows":                {1, []int64{0, 1, 7}, false},
		"a queue goes back":            {1, []int64{98, 99, 60}, true},
		"one message is lost":          {1, []int64{98, 99, 99}, true},
		"the proxy names no offsets":   {1, []int64{0, 0, 0}, false},
		"equal queues grow":            {3, []int64{5, 5, 5, 6, 6, 6}, false},
		"equal queues go back":         {3, []int64{5, 5, 5, 4}, true},
		"unequal queues grow":          {3, []int64{900, 50, 1, 901, 51, 2, 3, 52}, false},
		"the longest queue goes back":  {3, []int64{900, 50, 1, 890, 51, 2}, true},
		"a queue is new to the client": {3, []int64{900, 901, 50, 51, 0}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var p Client
			for _, offset := range tc.offsets {
				r := p.receipts.expect(offsetLog{"a", "t", tc.queues})
				r.offset = offset
				p.receipts.add(r)
			}

			if got := p.TakeReceipts("a").Setback; (got != nil) != tc.want {
				t.Errorf("got %+v, want a setback: %t", got, tc.want)
			}
		})
	}
}

// TestReceiptsOutOfOrder: concurrent sends can be answered in any order.
func TestReceiptsOutOfOrder(t *testing.T) {
	var p Client
	log := offsetLog{"a", "t", 1}
	first, second := p.receipts.expect(log), p.receipts.expect(log)
	first.offset, second.offset = 8, 9

	p.receipts.add(second)
	p.receipts.add(first)

	if got := p.TakeReceipts("a"); got.Setback != nil || len(got.Highs) != 1 || got.Highs[0].Offset != 9 {
		t.Errorf("got %+v, want only the offset 9", got)
	}
}

// TestBurstInNormalTopic: concurrent receipts with one offset are for different queues.
func TestBurstInNormalTopic(t *testing.T) {
	var p Client
	log := offsetLog{"a", "t", 3}
	sent := p.receipts.expect(log)
	sent.offset = 25
	for range 3 {
		p.receipts.add(sent)
	}

	next := p.receipts.expect(log)
	next.offset = 15
	p.receipts.add(next)

	if p.TakeReceipts("a").Setback == nil {
		t.Error("got no setback, although all queues were longer")
	}
}

// TestSetbackEndsWithIncarnation: another replica's offset proves a loss too. Offsets
// from before the loss prove nothing afterwards.
func TestSetbackEndsWithIncarnation(t *testing.T) {
	var p Client
	log := offsetLog{"a", "t", 1}
	add := func(r receipt, offset int64) {
		r.offset = offset
		p.receipts.add(r)
	}

	before := p.LearnReceipts("a", "first", []txn.HighOffset{{Log: "t", Offset: 99}})
	late := p.receipts.expect(log)
	add(p.receipts.expect(log), 60)
	if p.Connection("a") == before || p.LearnReceipts("a", "first", nil) != 0 {
		t.Error("messages go on after a setback")
	}

	p.LearnReceipts("a", "second", nil)
	add(late, 100)
	add(p.receipts.expect(log), 61)
	if got := p.TakeReceipts("a"); got.Setback != nil {
		t.Errorf("got %+v, want no second setback", got.Setback)
	}
}

// TestProbesEnd: a broker is probed at the start, and for ten minutes after a message.
func TestProbesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := &typedProxy{topicType: wire.TypeTransaction}
		p := remote.start(t, nil)

		probes := func() int {
			remote.calls = nil
			for range 20 {
				time.Sleep(time.Minute)
				if err := p.ProbeLog(t.Context(), "a"); err != nil {
					t.Fatal(err)
				}
			}
			return len(slices.DeleteFunc(remote.calls, func(method string) bool { return method != "SendMessage" }))
		}

		atStart := probes()
		if err := p.Send(t.Context(), keyedMessage(1, txn.Queue{Broker: "a"}), time.Time{}); err != nil {
			t.Fatal(err)
		}
		if afterMessage := probes(); atStart != 1 || afterMessage != 10 {
			t.Errorf("got %d and %d probes, want 1 and 10", atStart, afterMessage)
		}
	})
}

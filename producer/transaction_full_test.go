//go:build full || long

package producer_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// asksSoon makes a broker ask back after 4 s, and once a second from then on.
// Like a broker with default settings, it gives up after 8 minutes.
var asksSoon = devstack.Options{BrokerConfig: map[string]string{
	"transactionTimeOut":       "4000",
	"transactionCheckInterval": "1000",
	"transactionCheckMax":      "480",
}}

func TestCheckbacks(t *testing.T) {
	t.Parallel()

	stack, _ := stacktest.Lent(t, asksSoon)
	for name, test := range map[string]func(*testing.T, []string){
		"after a restart":                    testRestart,
		"while the transaction runs":         testSlowTransaction,
		"after a listener that returns late": testLateListener,
		"after the immunity":                 testImmunity,
		"of several programs":                testSeveralPrograms,
		"about a removed queue":              testRemovedWhileAsked,
		"of the largest message":             testLargest,
		"about a message that was passed on": testPassedOn,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, stack.Nameservers())
		})
	}
}

// A restarted program answers check-backs before it has sent anything. It
// answers many at once, and survives panics of the listener.
func testRestart(t *testing.T, nameservers []string) {
	var started atomic.Bool
	const transactions = 40

	together := make(chan struct{})
	var waiting sync.WaitGroup
	waiting.Add(8)
	go func() {
		waiting.Wait()
		close(together)
	}()

	var once sync.Map
	l := &listener{execute: func(*producer.Message, any) producer.State { return producer.Unknown }}
	l.check = func(m *producer.Message) producer.State {
		if !started.Load() {
			return producer.Unknown
		}

		if _, again := once.LoadOrStore(m.ID, nil); !again {
			n := 0
			_, _ = fmt.Sscan(string(m.Body), &n)
			switch {
			case n < 8: // all of them are asked about at the same time
				waiting.Done()
				select {
				case <-together:
				case <-time.After(20 * time.Second):
					t.Error("8 questions are not answered at the same time")
				}
			case n < 28:
				panic("a mistake in the listener")
			}
		}

		if m.Properties["region"] != "Köln" || m.ShardKey == "" ||
			!slices.Equal(m.Keys, []string{"order-1", "größe-2"}) {
			t.Errorf("got the message %+v", m)
		}
		if strings.HasSuffix(string(m.Body), "1") {
			return producer.Rollback
		}
		return producer.Commit
	}

	s := newShop(t, nameservers, l)
	var want []producer.Result
	for n := range transactions {
		r, err := s.SendInTransaction(t.Context(), s.message(fmt.Sprint(n)), producer.Hash(),
			fmt.Sprint("customer-", n), nil)
		if err != nil || r.State != producer.Unknown || r.Visible {
			t.Fatalf("got %+v, %v, want an unknown state", r, err)
		}
		if n%10 != 1 {
			want = append(want, r)
		}
	}
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	started.Store(true)
	s.open()
	s.awaitVisible(60*time.Second, want...)
}

// While a transaction runs, its program leaves the broker's questions open, and
// does not ask the listener.
func testSlowTransaction(t *testing.T, nameservers []string) {
	l := &listener{check: func(*producer.Message) producer.State { return producer.Rollback }}
	s := newShopWithTiming(t, nameservers, l, patientCommits())
	l.execute = func(_ *producer.Message, arg any) producer.State {
		if arg == nil {
			return producer.Unknown
		}

		// When the broker asks about a younger half message, it has asked about
		// this one.
		younger, err := s.SendInTransaction(t.Context(), s.message("younger"), producer.Hash(), "k", nil)
		if err != nil {
			t.Error(err)
		}
		await.True(t, 60*time.Second, "the broker asks", func() bool { return l.timesAsked(younger.MessageID) > 0 })
		return producer.Commit
	}

	r, err := s.SendInTransaction(t.Context(), s.message("slow"), producer.Hash(), "k", "slow")
	if err != nil || r.State != producer.Commit || !r.Visible {
		t.Fatalf("got %+v, %v, want it committed and visible", r, err)
	}

	if got := l.timesAsked(r.MessageID); got != 0 {
		t.Errorf("the listener was asked %d times about a transaction that was running", got)
	}
	s.awaitVisible(10*time.Second, r)
}

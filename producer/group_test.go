//go:build full || long

package producer_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// sendAll sends one transactional message for each argument, all at the same
// time, and returns when all calls have returned.
func (s *shop) sendAll(args ...any) []producer.Result {
	results := make([]producer.Result, len(args))
	var all sync.WaitGroup
	for i, arg := range args {
		all.Go(func() {
			var err error
			key := fmt.Sprint("customer-", i)
			results[i], err = s.SendInTransaction(s.t.Context(), s.message("x"), producer.Hash(), key, arg)
			if err != nil {
				s.t.Error(err)
			}
		})
	}
	all.Wait()
	return results
}

// A listener returns long after its COMMIT, and the broker has asked another
// program meanwhile. The listeners return before, while and after that program
// makes the message visible.
func testLateListener(t *testing.T, nameservers []string) {
	l := &listener{check: answerCommit}
	s := newShop(t, nameservers, l)
	other := s.open()
	l.execute = func(m *producer.Message, arg any) producer.State {
		await.True(t, time.Minute, "the broker asks the other program", func() bool { return l.timesAsked(m.ID) > 0 })
		<-time.After(arg.(time.Duration))
		return producer.Commit
	}

	var delays []any
	for delay := time.Duration(0); delay < 12*time.Second; delay += 250 * time.Millisecond {
		delays = append(delays, delay)
	}
	results := s.sendAll(delays...)

	s.finish(s.Producer, other)
	s.awaitVisible(10*time.Second, results...)
}

// The broker asks several programs in turn about the same messages, and all of
// them learn that the transactions have committed.
func testSeveralPrograms(t *testing.T, nameservers []string) {
	const transactions = 20
	l := &listener{execute: answerWithArg}
	// The listener answers when two more programs have been asked, so that all
	// three begin to deliver at the same moment.
	l.check = func(m *producer.Message) producer.State {
		await.True(t, time.Minute, "the broker asks again", func() bool { return l.timesAsked(m.ID) >= 3 })
		return producer.Commit
	}

	s := newShop(t, nameservers, l)
	programs := []*producer.Producer{s.Producer, s.open(), s.open(), s.open(), s.open()}

	results := s.sendAll(make([]any, transactions)...)
	await.True(t, 2*time.Minute, "all messages are visible", func() bool {
		return len(s.visibleMessages()) == transactions
	})
	s.finish(programs...)
	s.awaitVisible(10*time.Second, results...)
}

// TestPrivateBroker shares one broker among the tests that need an unusual one,
// or that kill it.
func TestPrivateBroker(t *testing.T) {
	t.Parallel()

	stack := stacktest.Private(t, devstack.Options{
		BrokerConfig: map[string]string{"maxMessageSize": strconv.Itoa(6 << 20)},
	})

	t.Run("offsets are given out again", func(t *testing.T) { testOffsetsGivenOutAgain(t, stack) })
	t.Run("its limit applies", func(t *testing.T) { testBrokersLimit(t, stack.Nameservers()) })
}

// The broker loses the half messages of running transactions, and gives their
// offsets to those of transactions that roll back.
func testOffsetsGivenOutAgain(t *testing.T, stack *devstack.Stack) {
	const transactions = 10
	var waiting sync.WaitGroup
	waiting.Add(transactions)
	restarted := make(chan struct{})

	l := &listener{check: func(*producer.Message) producer.State { return producer.Unknown }}
	l.execute = func(m *producer.Message, arg any) producer.State {
		if arg != nil {
			return producer.Rollback
		}
		waiting.Done()
		<-restarted
		return producer.Commit
	}

	s := newShop(t, stack.Nameservers(), l)
	before, err := rig.LogEnd(stack, 0)
	if err != nil {
		t.Fatal(err)
	}

	sent := make(chan []producer.Result, 1)
	go func() { sent <- s.sendAll(make([]any, transactions)...) }()
	waiting.Wait()

	_, err = rig.CutLog(stack, 0, before)
	if err == nil {
		err = stack.Broker(0).Start(t.Context())
	}

	for i := 0; err == nil && i < transactions; i++ {
		await.Success(t, time.Minute, func() error {
			_, err := s.SendInTransaction(t.Context(), s.message("y"), producer.Hash(),
				fmt.Sprint("customer-", i), "refused")
			return err
		})
	}

	close(restarted)
	results := <-sent
	if err != nil {
		t.Fatal(err)
	}

	s.finish(s.Producer)
	s.awaitVisible(10*time.Second, results...)
}

// The broker gives up half messages while no program runs. The next program
// delivers those that have committed, and the one after it delivers nothing
// again.
func TestGivenUp(t *testing.T) {
	t.Parallel()

	stack := stacktest.Private(t, devstack.Options{BrokerConfig: map[string]string{
		"transactionTimeOut": "1000", "transactionCheckInterval": "500", "transactionCheckMax": "1",
	}})

	var outcomes sync.Map // empty until the first program has ended
	l := &listener{execute: answerWithArg, check: func(m *producer.Message) producer.State {
		outcome, _ := outcomes.Load(m.ID)
		return answerWithArg(m, outcome)
	}}
	s := newShop(t, stack.Nameservers(), l)

	results := s.sendAll(nil, nil, nil, nil)
	s.finish(s.Producer)
	await.True(t, time.Minute, "the broker gives the half messages up", func() bool {
		end, err := s.reader.Reader().MaxOffset(t.Context(), devstack.BrokerName(0), "TRANS_CHECK_MAX_TIME_TOPIC", 0)
		return err == nil && end >= int64(len(results))
	})

	for _, r := range results {
		outcomes.Store(r.MessageID, producer.Commit)
	}
	outcomes.Store(results[0].MessageID, producer.Rollback)

	for range 2 {
		before := make([]int, len(results))
		for i, r := range results {
			before[i] = l.timesAsked(r.MessageID)
		}

		next := s.open()
		for i, r := range results {
			await.True(t, time.Minute, "the next program asks its listener", func() bool {
				return l.timesAsked(r.MessageID) > before[i]
			})
		}

		s.awaitVisible(time.Minute, results[1:]...)
		s.finish(next)
		s.awaitVisible(10*time.Second, results[1:]...)
	}

	for _, copies := range s.visibleMessages() {
		if m := copies[0]; m.Properties.Get("region") != "Köln" || m.Properties.Get("TAGS") != "created" ||
			m.Properties.Get("traceparent") == "" {
			t.Errorf("got the properties %v, want those that were sent", m.Properties)
		}
	}
}

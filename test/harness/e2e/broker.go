package e2e

import (
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// MessagesByID reads the topic, and returns its messages by message id.
func MessagesByID(e *servicetest.Env) (map[string][]remoting.Message, error) {
	found, err := e.ReadTopic()
	byID := make(map[string][]remoting.Message)
	for _, list := range found {
		for _, m := range list {
			byID[m.UniqKey()] = append(byID[m.UniqKey()], m)
		}
	}
	return byID, err
}

// AwaitMessages waits until the topic has this number of messages, and returns
// them by message id.
func AwaitMessages(e *servicetest.Env, want int) map[string][]remoting.Message {
	e.T.Helper()
	var found map[string][]remoting.Message
	await.Success(e.T, 30*time.Second, func() error {
		var err error
		found, err = MessagesByID(e)
		if err != nil {
			return err
		}

		total := 0
		for _, copies := range found {
			if e.AllowCopies { // behind a proxy, a send that timed out is repeated
				total++
			} else {
				total += len(copies)
			}
		}
		if total != want {
			return fmt.Errorf("%d messages are visible, want %d", total, want)
		}
		return nil
	})
	return found
}

// AwaitVisible returns when consumers can see n messages.
func AwaitVisible(e *servicetest.Env, n int) {
	e.T.Helper()
	await.Success(e.T, time.Minute, func() error {
		if got := len(e.Visible()); got < n {
			return fmt.Errorf("%d messages are visible, want %d", got, n)
		}
		return nil
	})
}

// HalvesSince returns the half messages of transactions in the test's topic,
// including ended ones, that the broker has stored since an earlier call of
// CountHalves returned offset.
func HalvesSince(e *servicetest.Env, offset int64) []remoting.Message {
	e.T.Helper()
	var found []remoting.Message
	PullAll(e, "RMQ_SYS_TRANS_HALF_TOPIC", offset, CountHalves(e), func(m remoting.Message) {
		if m.Properties.Get("REAL_TOPIC") == e.Topic && m.Properties.Get("TX_ID") != "" { // index probes have no TX_ID
			found = append(found, m)
		}
	})
	return found
}

// PullAll calls each for the messages in queue 0 of the topic on broker-a, from
// offset until it has reached end.
func PullAll(e *servicetest.Env, topic string, offset, end int64, each func(remoting.Message)) {
	e.T.Helper()
	for offset < end {
		result, err := e.MQ.Reader().Pull(e.T.Context(), "broker-a", "reader", topic, 0, offset, 32, 0)
		if err != nil {
			e.T.Fatal(err)
		}
		for _, m := range result.Messages {
			each(m)
		}

		if result.NextOffset <= offset {
			e.T.Fatalf("%s ends at %d, before its end %d", topic, offset, end)
		}
		offset = result.NextOffset
	}
}

// CountHalves returns how many half messages the broker has ever stored,
// including the copies that it stores to ask about them.
func CountHalves(e *servicetest.Env) int64 {
	e.T.Helper()
	n, err := e.MQ.Reader().MaxOffset(e.T.Context(), "broker-a", "RMQ_SYS_TRANS_HALF_TOPIC", 0)
	if err != nil {
		e.T.Fatal(err)
	}
	return n
}

// SettleAfterCheckbacks is Env.Check for the one transaction with this id, when
// no further check-back can come.
func SettleAfterCheckbacks(e *servicetest.Env, id string) {
	e.T.Helper()
	AwaitCheckbacksEnded(e)

	if got := e.Check(servicetest.RecoverLimit, servicetest.Scope{Rows: `id = '` + id + `'`}); got != 1 {
		e.T.Errorf("got %d committed transactions %s, want 1", got, id)
	}
}

// AwaitCheckbacksEnded waits until the broker's scan has passed all half
// messages of the test. The broker stores an open half message again behind the
// scan, so no further check-back can come then.
func AwaitCheckbacksEnded(e *servicetest.Env) {
	e.T.Helper()
	await.Success(e.T, time.Minute, func() error {
		scanned, err := e.MQ.Reader().ConsumerOffset(e.T.Context(), "broker-a", "CID_RMQ_SYS_TRANS",
			"RMQ_SYS_TRANS_HALF_TOPIC", 0)
		err = errors.Join(err, e.AwaitDispatch(e.T.Context(), "broker-a"))
		if err == nil && len(HalvesSince(e, scanned)) > 0 {
			err = errors.New("the broker has not passed all half messages")
		}
		return err
	})
}

//go:build full || long

package producer_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// A committed message that somebody sends again with its marks appears again,
// also in its own queue.
func testPassedOn(t *testing.T, nameservers []string) {
	s := newShop(t, nameservers, &listener{execute: answerWithArg, check: answerCommit})

	r, err := s.SendInTransaction(t.Context(), s.message("x"), producer.Hash(), "k", producer.Commit)
	if err != nil {
		t.Fatal(err)
	}
	s.awaitVisible(time.Minute, r)
	original := s.visibleMessages()[r.MessageID][0]

	// A client of the producer's group that takes no check-backs sends the marks
	// that a consumer's producer would copy.
	relay, err := remoting.New(remoting.Config{
		Nameservers: s.config.NameServers, Group: s.config.Group,
		DialTimeout: patient.Timeout, ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := relay.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := relay.RefreshRoute(t.Context(), s.topic); err != nil {
		t.Fatal(err)
	}

	for i, queue := range []int{r.Queue.ID, (r.Queue.ID + 1) % 4} {
		_, err := relay.Sender().Send(t.Context(), r.Queue.Broker, &remoting.SendRequest{
			Topic:   s.topic,
			QueueID: queue,
			UniqKey: r.MessageID,
			Half:    true,
			BornAt:  time.UnixMilli(original.BornAt + int64(i) + 1),
			Body:    original.Body,
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := relay.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	await.Success(t, 2*time.Minute, func() error {
		if got := len(s.visibleMessages()[r.MessageID]); got != 3 {
			return fmt.Errorf("got %d messages, want the original and two copies", got)
		}
		return nil
	})
}

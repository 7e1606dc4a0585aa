package rocketmq

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/survey"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
)

// TestSurveyor reads a group that has an offset in one of two queues.
func TestSurveyor(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		ctx := t.Context()
		broker := devstack.BrokerName(0)
		topic := f.newTopic(2)
		group := "billing-" + topic
		s := f.client.Surveyor()

		began := time.Now().Truncate(time.Millisecond)
		for _, queue := range []int{0, 0, 0, 1} {
			request := &remoting.SendRequest{Topic: topic, QueueID: queue, UniqKey: remoting.UniqKey(), Body: []byte("{}")}
			if _, err := f.reader.Sender().Send(ctx, broker, request); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{group, recoveryGroup} {
			if err := f.reader.Admin().SetConsumerOffset(ctx, broker, name, topic, 0, 1); err != nil {
				t.Fatal(err)
			}
		}

		if got, err := s.Groups(ctx, broker, topic); err != nil || !slices.Equal(got, []string{group}) {
			t.Errorf("got the groups %q (%v), want only %s", got, err, group)
		}
		if got, err := s.Members(ctx, broker, group); err != nil || got.Count != 0 {
			t.Errorf("got the members %+v (%v), want none", got, err)
		}

		for _, asked := range []string{"", topic} {
			await.Success(t, time.Minute, func() error {
				got, err := s.Positions(ctx, broker, group, asked)
				slices.SortFunc(got, func(a, b survey.Position) int { return cmp.Compare(a.Queue, b.Queue) })
				if err != nil || len(got) != 2 || got[0].LastReadAt.Before(began) {
					return fmt.Errorf("got %+v (%w), want two queues, and the time of the first message", got, err)
				}

				want := []survey.Position{
					{Topic: topic, Offset: 1, End: 3, LastReadAt: got[0].LastReadAt}, {Topic: topic, Queue: 1, End: 1},
				}
				if !slices.Equal(got, want) {
					return fmt.Errorf("got %+v, want %+v", got, want)
				}
				return nil
			})
		}

		await.Success(t, time.Minute, func() error {
			unread, err := s.Unread(ctx, broker, group, topic)
			for queue := range 2 {
				if age := unread[queue].Age; err != nil || age <= 0 || age > time.Since(began) || unread[0].Deleted {
					return fmt.Errorf("got %+v (%w), want the ages of messages that were sent just now", unread, err)
				}
			}
			return nil
		})
	})
}

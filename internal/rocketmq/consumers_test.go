package rocketmq

import (
	"errors"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
)

func TestTopicGroups(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		broker := devstack.BrokerName(0)
		topic := f.newTopic(3)

		for _, step := range []struct {
			group  string
			offset int64
			want   txn.TopicGroups
		}{
			{group: recoveryGroup, offset: 5},
			{group: "at-the-end", offset: 0, want: txn.TopicGroups{Exist: true}},
			{group: "beyond", offset: 5, want: txn.TopicGroups{Exist: true, MayBeAhead: true}},
		} {
			if err := f.reader.Admin().SetConsumerOffset(t.Context(), broker, step.group, topic, 2, step.offset); err != nil {
				t.Fatal(err)
			}
			if got, err := f.client.TopicGroups(t.Context(), topic, broker); err != nil || got != step.want {
				t.Errorf("with group %s: got %+v (%v), want %+v", step.group, got, err, step.want)
			}
		}

		// TopicGroups also says "may be ahead" if the broker fails.
		queues, err := f.reader.Reader().Positions(t.Context(), broker, "beyond", topic)
		if err != nil || len(queues) != 3 {
			t.Errorf("got the offsets %+v (%v), want those of 3 queues", queues, err)
		}
	})
}

func TestStoreOffsetNoticesReset(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		tr := &txn.Truncation{Topic: f.newTopic(1), Queue: txn.Queue{Broker: devstack.BrokerName(0)}, Time: time.Now()}
		if err := f.reader.Admin().SetConsumerOffset(t.Context(), tr.Queue.Broker, "stopped", tr.Topic, 0, 5); err != nil {
			t.Fatal(err)
		}

		if refusal, err := f.client.StoreOffset(t.Context(), tr, "stopped", 0); err != nil || refusal != "" {
			t.Errorf("without a reset: got %q (%v), want success", refusal, err)
		}
		if refusal, err := f.client.Rewind(t.Context(), tr, "stopped", 1); err != nil || refusal != "" {
			t.Fatalf("the reset: got %q (%v), want success", refusal, err)
		}
		if _, err := f.client.StoreOffset(t.Context(), tr, "stopped", 0); !errors.Is(err, txn.ErrResetWaits) {
			t.Errorf("after the reset: got %v, want %v", err, txn.ErrResetWaits)
		}
	})
}

func TestHasHiddenConsumer(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		tr := &txn.Truncation{Topic: f.newTopic(1), Queue: txn.Queue{Broker: devstack.BrokerName(0)}}
		if got, err := f.client.HasHiddenConsumer(t.Context(), tr, "pulling"); err != nil || got {
			t.Errorf("before the first pull: got %t (%v), want false", got, err)
		}

		// Like a proxy, the reader sends its subscription with the pull, and no heartbeat.
		if _, err := f.reader.Reader().Pull(t.Context(), tr.Queue.Broker, "pulling", tr.Topic, 0, 0, 1, 0); err != nil {
			t.Fatal(err)
		}
		if got, err := f.client.HasHiddenConsumer(t.Context(), tr, "pulling"); err != nil || !got {
			t.Errorf("after the pull: got %t (%v), want true", got, err)
		}
	})
}

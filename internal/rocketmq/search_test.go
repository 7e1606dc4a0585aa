package rocketmq

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestWithout(t *testing.T) {
	t.Parallel()

	gaps := []span{{0, 10}, {20, 30}}
	for read, want := range map[span][]span{
		{0, 30}:  nil,
		{10, 20}: {{0, 10}, {20, 30}},
		{5, 25}:  {{0, 5}, {25, 30}},
		{2, 4}:   {{0, 2}, {4, 10}, {20, 30}},
		{0, 20}:  {{20, 30}},
	} {
		if diff := cmp.Diff(want, subtractSpan(gaps, read), cmp.AllowUnexported(span{})); diff != "" {
			t.Errorf("without %v (-want +got):\n%s", read, diff)
		}
	}
}

// fill sends this number of messages to the first queue, in batches, and
// returns their ids when the queue has them all.
func (f *fixture) fill(count int) (ids []string) {
	f.t.Helper()
	end := func() int64 {
		offset, err := f.reader.Reader().MaxOffset(f.t.Context(), f.message(0).Queue.Broker, f.topic, 0)
		if err != nil {
			f.t.Fatal(err)
		}
		return offset
	}

	want := end() + int64(count)
	for len(ids) < count {
		b := &remoting.BatchRequest{Topic: f.topic}
		for range min(count-len(ids), 10_000) {
			id := remoting.UniqKey()
			ids = append(ids, id)
			b.Add(remoting.BatchMessage{UniqKey: id, Body: []byte("{}")})
		}

		if _, err := f.reader.Sender().SendBatch(f.t.Context(), f.message(0).Queue.Broker, b); err != nil {
			f.t.Fatal(err)
		}
	}

	await.True(f.t, time.Minute, "the messages in their queue", func() bool { return end() >= want })
	return ids
}

// TestIndexKnowsBatches: the broker's index has each message of a batch under
// its own id, so the client does not need to read the queue for them.
func TestIndexKnowsBatches(t *testing.T) {
	t.Parallel()
	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
	since := time.Now().Add(-time.Minute)

	for _, id := range f.fill(100) {
		m := f.message(0)
		m.UniqKey = id
		await.Success(t, 10*time.Second, func() error {
			reader := f.client.remote.Reader()
			found, err := reader.QueryByUniqKey(t.Context(), m.Queue.Broker, f.topic, id, since, time.Time{})
			if err == nil && len(found) != 1 {
				err = fmt.Errorf("the index has %d messages with the id %s, want 1", len(found), id)
			}
			return err
		})
	}
}

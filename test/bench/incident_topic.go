package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// topicReader counts and reads the messages of a deployment's topic. It talks
// to the broker directly, and serves one goroutine at a time.
type topicReader struct {
	name, nameserver, broker string

	client  *remoting.Client // nil: not connected
	offsets [queues]int64    // where reading continues
	numbers [queues][]int    // the request of each message that was read
	ids     []string         // of the messages that were read
}

func (t *topicReader) connect(ctx context.Context) (err error) {
	if t.client != nil {
		return nil
	}

	t.client, err = rig.Connect(ctx, []string{t.nameserver}, adminGroup)
	return err
}

func (t *topicReader) disconnect(ctx context.Context) {
	if t.client != nil {
		_ = t.client.Close(ctx)
		t.client = nil
	}
}

func (t *topicReader) create(ctx context.Context) error {
	if err := t.connect(ctx); err != nil {
		return err
	}
	return t.client.Admin().CreateTopic(ctx, t.name, queues)
}

// eachQueue calls do for all queues at once. After a failure it drops the
// client, whose backoff and old routes would hide the broker's return.
func (t *topicReader) eachQueue(ctx context.Context, do func(queue int) error) error {
	err := t.connect(ctx)
	if err == nil {
		var group errgroup.Group
		for queue := range queues {
			group.Go(func() error { return do(queue) })
		}
		err = group.Wait()
	}

	if err != nil {
		t.disconnect(ctx)
		return fmt.Errorf("reading topic %s: %w", t.name, err)
	}
	return nil
}

// count returns the number of visible messages.
func (t *topicReader) count(ctx context.Context) (int, error) {
	var sum atomic.Int64
	err := t.eachQueue(ctx, func(queue int) error {
		n, err := t.client.Reader().MaxOffset(ctx, t.broker, t.name, queue)
		sum.Add(n)
		return err
	})

	return int(sum.Load()), err
}

// awaitCount waits until at least want messages are visible.
func (t *topicReader) awaitCount(ctx context.Context, want int) error {
	deadline := time.Now().Add(drainTimeout)
	for {
		got, err := t.count(ctx)
		if err != nil || got >= want {
			return err
		}
		if time.Now().After(deadline) || !pause.For(ctx, 50*time.Millisecond) {
			return fmt.Errorf("only %d of %d messages became visible", got, want)
		}
	}
}

// readNew adds the messages that have arrived since its last call to t.numbers
// and t.ids.
func (t *topicReader) readNew(ctx context.Context) error {
	var ids [queues][]string
	defer func() { t.ids = append(t.ids, slices.Concat(ids[:]...)...) }()

	return t.eachQueue(ctx, func(queue int) (err error) {
		q := rig.Queue{Topic: t.name, Broker: t.broker, ID: queue}
		t.offsets[queue], err = q.Read(ctx, t.client, t.offsets[queue], func(m *remoting.Message) {
			var body struct{ N int }
			_ = json.Unmarshal(m.Body, &body) // no request has the number 0, so damage is counted
			t.numbers[queue] = append(t.numbers[queue], body.N)
			ids[queue] = append(ids[queue], strings.Clone(consumers.IDOf(m))) // frees the reply
		})
		return err
	})
}

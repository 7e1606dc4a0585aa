package deadletters_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/postgres/letters"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
)

// A misspelled group must not look like one without dead letters.
func TestUnknownGroup(t *testing.T) {
	f := setup(t)
	want := func(detail string) {
		t.Helper()
		named := deadletters.Filter{Group: "biling"}

		page, listErr := f.service.List(t.Context(), named, nil, 1)
		dry, dryErr := f.service.Replay(t.Context(), named, true, func(deadletters.Replayed) {})
		done, err := f.service.Replay(t.Context(), named, false, func(deadletters.Replayed) {})
		if err := errors.Join(listErr, dryErr, err); err != nil {
			t.Fatal(err)
		}

		for _, got := range []string{page.Detail, dry.Detail, done.Detail} {
			if got != detail {
				t.Errorf("got the detail %q, want %q", got, detail)
			}
		}
	}

	const unknown = "no broker knows a group biling in txsvc's topics, so check its name, or let it read first"
	want("") // it has offsets

	f.topics = nil
	want(unknown)

	// With access control, nobody has granted a right on the misspelled name.
	f.denied = errors.New("no right")
	f.service.IsForeign = func(string) bool { return true }
	want(unknown + "; no right")
	f.denied = nil

	f.service.IsListed = func(string) bool { return true } // it runs, and has stored no offset yet
	want("")
}

const crowdGroups, crowdTopics = 50, 1000

// crowd gives each of many groups the cluster's dead letters, and counts the calls.
type crowd struct {
	*cluster
	frozen string // a broker that never answers

	callsMu sync.Mutex
	calls   map[string]int // by broker
}

func (f *fixture) useCrowd() *crowd {
	for i := len(f.topics); i < crowdTopics; i++ {
		f.topics = append(f.topics, fmt.Sprint("topic-", i))
	}

	c := &crowd{cluster: f.cluster, calls: make(map[string]int)}
	f.service = deadletters.New(c, letters.New(f.Store.DB), f.topics, txn.DefaultTiming())
	return c
}

func (c *crowd) call(ctx context.Context, broker string) error {
	c.callsMu.Lock()
	c.calls[broker]++
	c.callsMu.Unlock()

	if broker == c.frozen {
		<-ctx.Done()
		return errors.New("broker " + broker + " does not answer")
	}
	return ctx.Err()
}

func (c *crowd) DeadLetterGroups(context.Context) (groups, brokers []string, err error) {
	for i := range crowdGroups {
		groups = append(groups, fmt.Sprint("group-", i))
	}
	return groups, []string{"a", "b"}, nil
}

func (c *crowd) SubscribedTopics(ctx context.Context, q deadletters.Queue) ([]string, error) {
	if err := c.call(ctx, q.Broker); err != nil {
		return nil, err
	}
	return c.topics, nil
}

func (c *crowd) DeadLetterBounds(ctx context.Context, q deadletters.Queue) (deadletters.Bounds, error) {
	if err := c.call(ctx, q.Broker); err != nil {
		return deadletters.Bounds{}, err
	}
	return c.cluster.DeadLetterBounds(ctx, q)
}

func (c *crowd) ReadDeadLetters(
	ctx context.Context, q deadletters.Queue, offset int64,
) ([]deadletters.Letter, int64, error) {
	if err := c.call(ctx, q.Broker); err != nil {
		return nil, 0, err
	}

	read, next, err := c.cluster.ReadDeadLetters(ctx, q, offset)
	read = slices.Clone(read)
	for i := range read {
		read[i].Queue = q
	}
	return read, next, err
}

// One count finds all new dead letters of a healthy broker, also a group's first one.
func TestFrozenBrokerHoldsUpNoOther(t *testing.T) {
	f := setup(t)
	f.useCrowd().frozen = "b"

	for round := 1; round <= 2; round++ {
		f.add("a", fmt.Sprint("a", round))

		ctx, cancel := context.WithCancel(t.Context())
		var count sync.WaitGroup
		count.Go(func() {
			got, err := f.service.Count(ctx, deadletters.Filter{})
			if err != nil || got.Detail != "broker b does not answer" {
				t.Errorf("got the detail %q (%v), want the frozen broker", got.Detail, err)
			}
		})

		func() {
			defer count.Wait()
			defer cancel()
			await.True(t, 20*time.Second, "all groups' letters are stored", func() bool {
				return f.Count("txsvc.dead_letters") == round*crowdGroups
			})
		}()
	}
}

// docs/consumers.md allows 3 calls for each group, plus one for every 32 new dead letters.
func TestCallsAreBounded(t *testing.T) {
	f := setup(t)
	c := f.useCrowd()

	total := 0
	for _, round := range []struct{ added, atA, atB int }{
		{added: 0, atA: 100, atB: 100},
		{added: 1, atA: 150, atB: 100},
		{added: 0, atA: 50, atB: 50},
		{added: 1, atA: 150, atB: 50},
		{added: 64, atA: 200, atB: 50},
	} {
		f.add("a", strings.Fields(strings.Repeat("id ", round.added))...)
		total += round.added
		clear(c.calls)

		if got, err := f.service.Count(t.Context(), deadletters.Filter{}); err != nil || got.Detail != "" {
			t.Fatalf("got the detail %q (%v), want a complete count", got.Detail, err)
		}
		f.wantRows(total * crowdGroups)
		if c.calls["a"] != round.atA || c.calls["b"] != round.atB {
			t.Errorf("got the calls %v, want %+v", c.calls, round)
		}
	}
}

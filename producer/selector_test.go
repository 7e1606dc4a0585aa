package producer_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// JavaHash picks the same queues as Java's SelectMessageQueueByHash.
func TestJavaHashEqualsJava(t *testing.T) {
	t.Parallel()
	stack := stacktest.Shared(t)
	s := newShop(t, stack.Nameservers, &listener{execute: says})
	keys := make([]string, 400)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s-%d", []string{"customer", "größe", "東京", "🚚", "polygenelubricants"}[i%5], i/5)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	java := exec.CommandContext(ctx, "java", append([]string{
		"-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8", "-Dsun.jnu.encoding=UTF-8", "-cp", stack.Classpath,
		"../test/e2e/testdata/OrderProducer.java", strings.Join(stack.Nameservers, ";"), s.topic,
	}, keys...)...)
	java.Env = append(java.Environ(), "HOME="+t.TempDir(), "LC_ALL=C.UTF-8") // where the client writes its log
	out, err := java.CombinedOutput()
	if err != nil {
		t.Fatalf("the producer in Java: %v\n%s", err, out)
	}
	queues := make(map[string]producer.Queue)
	for line := range strings.Lines(string(out)) {
		var key string
		var q producer.Queue
		if n, _ := fmt.Sscanf(line, "sent %s %s %d", &key, &q.Broker, &q.ID); n == 3 {
			queues[key] = q
		}
	}
	if len(queues) != len(keys) {
		t.Fatalf("the producer in Java sent %d of %d messages:\n%s", len(queues), len(keys), out)
	}
	used := make(map[producer.Queue]bool)
	for _, key := range keys {
		r, err := s.SendInTransaction(t.Context(), s.message(key), producer.JavaHash(), key, producer.Rollback)
		if err != nil || r.Queue != queues[key] {
			t.Errorf("%s: got queue %s (%v), Java picks %s", key, r.Queue, err, queues[key])
		}
		used[r.Queue] = true
	}
	if len(used) != 4 {
		t.Errorf("the keys reach %d queues, want all 4", len(used))
	}
}

var queues = []producer.Queue{{"a", 0}, {"a", 1}, {"a", 2}, {"b", 0}, {"b", 1}}

// The shipped selectors pick the queues that the service picks.
func TestSelectorsEqualTheService(t *testing.T) {
	list := make([]txn.Queue, len(queues))
	for i, q := range queues {
		list[i] = txn.Queue(q)
	}
	lanes := &selector.Lanes{By: "header:plan", Within: selector.Spec{Type: selector.TypeConsistent}, Lanes: []selector.Lane{
		{Name: "gold", Queues: []selector.QueueRef{{ID: 0}}}, {Name: "canary", Match: []string{}, Share: 30, Queues: []selector.QueueRef{{Broker: "a", ID: 1}}},
		{Name: "default", Queues: []selector.QueueRef{{Broker: "a", ID: 2}, {Broker: "b", ID: 1}}},
	}}
	ownLanes, err := producer.Lanes(producer.LaneOptions{By: "property:plan", Within: producer.Consistent(), Lanes: []producer.Lane{
		{Name: "gold", Queues: []producer.Queue{{ID: 0}}}, {Name: "canary", Match: []string{}, Share: 30, Queues: []producer.Queue{{"a", 1}}},
		{Name: "default", Queues: []producer.Queue{{"a", 2}, {"b", 1}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		own  producer.Selector
		spec selector.Spec
	}{
		"hash":       {producer.Hash(), selector.Spec{Type: selector.TypeHash}},
		"java_hash":  {producer.JavaHash(), selector.Spec{Type: selector.TypeJavaHash}},
		"consistent": {producer.Consistent(), selector.Spec{Type: selector.TypeConsistent}},
		"lanes":      {ownLanes, selector.Spec{Type: selector.TypeLanes, Lanes: lanes}},
	} {
		service, err := selector.New(tt.spec)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 200 {
			key, plan := fmt.Sprint("customer-", i), []string{"gold", "none", ""}[i%3]
			want, err := service.Select(list, txn.SelectorInput{ShardKey: key, Header: func(string) string { return plan }})
			if err != nil {
				t.Fatal(err)
			}
			got, err := tt.own.Select(queues, &producer.Message{Properties: map[string]string{"plan": plan}}, key)
			if err != nil || got != producer.Queue(want.Queue) {
				t.Errorf("%s of %s: got %s, %v, the service picks %s", name, key, got, err, want.Queue)
			}
		}
	}
}

func TestLanesRefused(t *testing.T) {
	gold := []producer.Lane{{Name: "gold", Queues: []producer.Queue{{ID: 0}}}}
	for name, o := range map[string]producer.LaneOptions{
		"no by":              {Lanes: gold},
		"no lanes":           {By: "shard_key"},
		"own selector":       {By: "shard_key", Lanes: gold, Within: producer.InQueue(queues[0])},
		"by an argument":     {By: "selector_arg", Lanes: gold},
		"a lane's own queue": {By: "shard_key", Lanes: []producer.Lane{{Name: "gold"}}},
	} {
		if s, err := producer.Lanes(o); err == nil {
			t.Errorf("%s: got %v, want an error", name, s)
		}
	}
}

// A user's own selector gets the usable queues in order. A wrong choice stops the message.
func TestOwnSelector(t *testing.T) {
	t.Parallel()
	s := newShop(t, stacktest.Shared(t).Nameservers, &listener{execute: says})
	last := producer.SelectorFunc(func(queues []producer.Queue, m *producer.Message, key string) (producer.Queue, error) {
		if !slices.IsSortedFunc(queues, func(a, b producer.Queue) int { return a.ID - b.ID }) || len(queues) != 4 || key != "k" || string(m.Body) != "x" {
			t.Errorf("got %v for the key %q of %s", queues, key, m.Body)
		}
		return queues[3], nil
	})
	r, err := s.SendInTransaction(t.Context(), s.message("x"), last, "k", producer.Commit)
	if err != nil || r.Queue.ID != 3 {
		t.Fatalf("got %+v, %v, want queue 3", r, err)
	}
	again, err := s.SendInTransaction(t.Context(), s.message("x"), producer.InQueue(r.Queue), "", producer.Commit)
	if err != nil || again.Queue != r.Queue {
		t.Errorf("got %+v, %v, want queue %s", again, err, r.Queue)
	}
	s.awaitSeen(10*time.Second, r, again)
	for name, wrong := range map[string]producer.SelectorFunc{
		"a panic": func([]producer.Queue, *producer.Message, string) (producer.Queue, error) { panic("a mistake") },
		"another queue": func([]producer.Queue, *producer.Message, string) (producer.Queue, error) {
			return producer.Queue{}, nil
		},
		"an error": func([]producer.Queue, *producer.Message, string) (producer.Queue, error) {
			return producer.Queue{}, errors.New("none will do")
		},
	} {
		if _, err := s.SendInTransaction(t.Context(), s.message("x"), wrong, "k", producer.Commit); !errors.Is(err, producer.ErrNotSent) {
			t.Errorf("%s: got %v, want that nothing was sent", name, err)
		}
	}
}

package publisher

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// newPublisher returns a publisher on the store.
func newPublisher(w *world, store Store, topics ...Topic) *Publisher {
	return setup(w, w, func(p *Ports) {
		p.Store = store
		p.Topics = topics
	})
}

var topicT = txn.Group{Topic: "t"}

// soon is a deadline for writes that no test reaches.
func soon() time.Time { return time.Now().Add(time.Hour) }

// backlog is a store in which each batch takes the same time.
type backlog struct {
	Store
	waiting, taken int
	takes          time.Duration
}

// only returns the messages as those of one topic.
func only(topic string, messages []txn.Publication, limit int) txn.Taken {
	taken := txn.Taken{WriteBefore: soon()}
	for i := range messages {
		messages[i].Message.Topic = topic
	}

	if len(messages) > 0 {
		taken.ByTopic = [][]txn.Publication{messages}
	}
	if len(messages) == limit {
		taken.More = []string{topic}
	}

	return taken
}

func (b *backlog) TakePublished(
	_ context.Context, topics []string, limit int, _ func([]txn.Publication),
) (txn.Taken, error) {
	time.Sleep(b.takes)
	b.taken = min(limit, b.waiting)
	message := txn.Publication{Route: txn.Route{Queue: txn.Queue{Broker: "b"}}}

	return only(topics[0], slices.Repeat([]txn.Publication{message}, b.taken), limit), nil
}

func (*backlog) FinishPublished(context.Context, []string, []txn.Publication, time.Time, []txn.Moved) error {
	return nil
}

// TestBacklogGoesOn: a topic with a backlog gets large rounds, without a pause.
func TestBacklogGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &backlog{waiting: 9000, takes: 10 * time.Millisecond}
		began := time.Now()

		more := newPublisher(new(world), store).Step(t.Context(), topicT)

		if paused := time.Since(began) - store.takes; store.taken != 4000 || paused != 0 || !more {
			t.Errorf("got %d messages, a pause of %s and more: %t, want 4000, none and true", store.taken, paused, more)
		}
	})
}

// TestVacuumAfterBacklog: the publisher asks for a vacuum when it has caught
// up, and not before.
func TestVacuumAfterBacklog(t *testing.T) {
	store := &backlog{waiting: backlogRoundSize}
	s := newPublisher(new(world), store)
	s.removed.Store(vacuumThreshold - 1)

	s.Step(t.Context(), topicT)
	during := len(s.vacuumNeeded)

	store.waiting = 0
	s.Step(t.Context(), topicT)
	if after := len(s.vacuumNeeded); during != 0 || after != 1 {
		t.Errorf("got %d requests during the backlog and %d after it, want 0 and 1", during, after)
	}
}

// notifying is a backlog in topic a, and remembers whether publishers send
// notifications.
type notifying struct {
	backlog
	on atomic.Bool
}

func (n *notifying) WaitingTopics(_ context.Context, topics []string) (txn.Poll, error) {
	if n.waiting > 0 && topics[0] == "a" {
		return txn.Poll{Topics: topics[:1]}, nil
	}
	return txn.Poll{}, nil
}

func (n *notifying) NotifyOn(context.Context, []string) (bool, error) {
	n.on.Store(true)
	return true, nil
}

func (n *notifying) NotifyOff(context.Context, []string) error {
	n.on.Store(false)
	return nil
}

// TestNoOvertaking: when the first message of an ordered key cannot be sent, a
// later one that was taken with it is not sent either.
func TestNoOvertaking(t *testing.T) {
	for name, tc := range map[string]struct {
		arg       string // of the first message
		closedFor int
		unordered bool
		want      []string
	}{
		"nothing is wrong":                             {want: []string{"first", "second", "other"}},
		"its broker comes back just after it":          {closedFor: 1, want: []string{"other"}},
		"its selector refuses it":                      {arg: "wrong", want: []string{"other"}},
		"its lane has no queue":                        {arg: "lost", want: []string{"other"}},
		"it goes to another queue, and may fail there": {arg: "elsewhere", want: []string{"first", "other"}},
		"the topic is not ordered": {
			arg:       "lost",
			unordered: true,
			want:      []string{"second", "other"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPublisher(&world{FullFor: tc.closedFor}, nil)
			all := []txn.Publication{
				{
					Ordered:     !tc.unordered,
					Message:     txn.Message{TxID: "first", ShardKey: "k"},
					SelectorArg: []byte(tc.arg),
				},
				{Ordered: !tc.unordered, Message: txn.Message{TxID: "second", ShardKey: "k"}},
				{Ordered: !tc.unordered, Message: txn.Message{TxID: "other", ShardKey: "l"}},
			}

			s.route(t.Context(), "t", all)
			taken := slices.DeleteFunc(all, func(p txn.Publication) bool {
				return p.Route.Queue.Broker == "" && p.Refused == ""
			})

			b := &batch{taken: taken, writeBefore: soon()}
			s.send(t.Context(), b)

			var got []string
			for _, p := range b.visible {
				got = append(got, p.Message.TxID)
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("got %v sent, want %v", got, tc.want)
			}
		})
	}
}

// TestWithoutQueue: a message without a queue is never parked, and the topic
// shows the reason until the message has one. Other messages go on, unless the
// whole topic has no queue.
func TestWithoutQueue(t *testing.T) {
	for arg, tc := range map[string]struct {
		open bool
		why  string
	}{"lost": {true, "the lane has no queue"}, "no topic": {false, "the topic does not exist"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newPublisher(new(world), nil)
			began := time.Now()

			for range 3 {
				all := []txn.Publication{
					{Seq: 1, CreatedAt: began, SelectorArg: []byte(arg)},
					{Seq: 2, CreatedAt: began},
				}

				open := s.route(t.Context(), "t", all)
				firstWrong := all[0].Refused != "" || all[0].Waits != tc.open
				secondRouted := all[1].Route.Queue.Broker != ""
				if open != tc.open || firstWrong || secondRouted != tc.open {
					t.Errorf("%s: got open %t and %+v, want open %t and a first message that waits",
						arg, open, all, tc.open)
				}

				want := map[string]string{
					"t": "published messages wait for a queue, and are sent when they have one: " + tc.why,
				}
				if got := s.obstacles.reasons(); !maps.Equal(got, want) {
					t.Errorf("%s: got the reasons %v, want %v", arg, got, want)
				}

				time.Sleep(time.Hour)
			}

			s.route(t.Context(), "t", []txn.Publication{{Seq: 1, SelectorArg: []byte(arg)}})
			s.route(t.Context(), "t", []txn.Publication{{Seq: 1}})
			if got := s.obstacles.reasons(); len(got) > 0 {
				t.Errorf("%s: got the reasons %v after the message has a queue", arg, got)
			}
		})
	}
}

// ordered is a backlog of 100 ordered keys, which counts what leaves it.
type ordered struct {
	Store

	isBehind        bool // the first message is behind a pending row
	archived, moved int
}

func (o *ordered) TakePublished(
	_ context.Context, topics []string, limit int, _ func([]txn.Publication),
) (txn.Taken, error) {
	taken := make([]txn.Publication, limit)
	for i := range taken {
		taken[i] = txn.Publication{
			Seq:     int64(i),
			Ordered: true,
			Behind:  o.isBehind && i == 0,
			Route:   txn.Route{Queue: txn.Queue{Broker: "b"}},
			Message: txn.Message{TxID: strconv.Itoa(i), ShardKey: strconv.Itoa(i % 100)},
		}
	}

	return only(topics[0], taken, limit), nil
}

func (o *ordered) FinishPublished(
	_ context.Context, _ []string, sent []txn.Publication, _ time.Time, moved []txn.Moved,
) error {
	o.archived += len(sent)
	o.moved += len(moved)

	return nil
}

// TestRoundOfABacklog: a round sends each message once, and archives each visible
// one. It sends nothing to a queue after a failure there.
func TestRoundOfABacklog(t *testing.T) {
	type result struct {
		sent, archived, moved int
		more                  bool
	}
	for name, tc := range map[string]struct {
		world    *world
		isBehind bool
		want     result
	}{
		"nothing fails":        {world: &world{}, want: result{4000, 4000, 0, true}},
		"the broker is silent": {world: &world{StuckID: "256"}, want: result{512, 256, 256, true}},
		"the broker gets busy": {world: &world{SendErrs: []error{nil, deliverytest.ErrBusy}}, want: result{512, 256, 0, true}},
		"the broker is busy":   {world: &world{SendErrs: []error{deliverytest.ErrBusy}}, want: result{256, 0, 0, false}},
		"a key has to wait":    {world: &world{}, isBehind: true, want: result{3960, 3960, 40, true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &ordered{isBehind: tc.isBehind}

			more := newPublisher(tc.world, store).Step(t.Context(), topicT)

			sent := 0
			for _, call := range tc.world.Calls("event", "wake") {
				sent += strings.Count(call, " ")
			}
			if got := (result{sent, store.archived, store.moved, more}); got != tc.want {
				t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
			}
		})
	}
}

// TestWhyUnrouted: a published message without a queue shows its topic's obstacle.
func TestWhyUnrouted(t *testing.T) {
	s := newPublisher(new(world), nil, Topic{Declared: txn.DeclaredTopic{Name: "t"}})
	s.obstacles.addUnrouted("t", 1, "no topic")

	const want = "published messages wait for a queue, and are sent when they have one: no topic"
	if got := s.WhyUnrouted("t", ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// behindProxy has the broker a, and the name under which NORMAL topics wait.
type behindProxy struct{ *world }

func (behindProxy) Brokers() []string { return []string{"a", txn.AnyQueue.Broker} }

// While the only broker of a FIFO topic is away, the topic's messages stay in place.
// A round would turn them all into pending rows.
func TestProxyTakesOnlyNormalTopics(t *testing.T) {
	for _, isNormal := range []bool{false, true} {
		w := &world{Silent: "a", QueueUnread: !isNormal}
		if got := setup(w, behindProxy{w}).canSend("t"); got != isNormal {
			t.Errorf("NORMAL topic: %t: got a round: %t, want %t", isNormal, got, isNormal)
		}
	}
}

package publisher

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// newPublisher returns a publisher on the store. lastRequest may be nil.
func newPublisher(w *world, store Store, lastRequest func() time.Time, topics ...Topic) *Publisher {
	return setup(w, w, func(p *Ports) {
		p.Store = store
		p.Topics = topics
		if lastRequest != nil {
			p.LastRequest = lastRequest
		}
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

func (*backlog) TakeMorePublished(
	context.Context, string, int, []txn.Publication, func([]txn.Publication),
) (txn.Taken, error) {
	return txn.Taken{}, nil
}

func (*backlog) ArchivePublished(context.Context, []txn.Publication, time.Time) error { return nil }

func (*backlog) FinishPublished(context.Context, []string, []txn.Publication, time.Time, []txn.Moved) error {
	return nil
}

// TestBudget: a backlog is sent without rests, and in smaller batches beside
// requests.
func TestBudget(t *testing.T) {
	for quiet, want := range map[time.Duration]int{time.Minute: idleBatchSize, 0: busyBatchSize} {
		synctest.Test(t, func(t *testing.T) {
			store := &backlog{waiting: 9000, takes: 10 * time.Millisecond}
			began := time.Now()
			s := newPublisher(new(world), store, func() time.Time { return began.Add(-quiet) })

			more := s.Step(t.Context(), topicT)

			if rest := time.Since(began) - store.takes; store.taken != want || rest != 0 || !more {
				t.Errorf("%s after a request: got %d messages, a rest of %s and more: %t, want %d, none and true",
					quiet, store.taken, rest, more, want)
			}
		})
	}
}

// TestVacuumAfterBacklog: the publisher asks for a vacuum when it has caught
// up, and not before.
func TestVacuumAfterBacklog(t *testing.T) {
	store := &backlog{waiting: busyBatchSize}
	s := newPublisher(new(world), store, nil)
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

// TestNotificationsAtStart: a new publisher has notifications on only if it has
// no work, however the previous one left them.
func TestNotificationsAtStart(t *testing.T) {
	for _, tc := range []struct {
		waiting      int
		before, want bool
	}{{0, false, true}, {100, false, false}, {100, true, false}} {
		synctest.Test(t, func(t *testing.T) {
			store := &notifying{backlog: backlog{waiting: tc.waiting, takes: time.Second}}
			store.on.Store(tc.before)
			s := newPublisher(new(world), store, nil, Topic{Declared: txn.DeclaredTopic{Name: "a"}},
				Topic{Declared: txn.DeclaredTopic{Name: "b"}})

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			s.scheduler.Start(ctx)
			pause.Loop(ctx, nil, s.poll)
			s.scheduler.Wait()

			if got := store.on.Load(); got != tc.want {
				t.Errorf("%+v: got %t", tc, got)
			}
		})
	}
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
			s := newPublisher(&world{FullFor: tc.closedFor}, nil, nil)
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

			a := newArchive(nil)
			s.sendInParts(t.Context(), &batch{taken: taken, writeBefore: soon()}, a)

			var got []string
			for _, p := range a.wait() {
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
			s := newPublisher(new(world), nil, nil)
			began := time.Now()

			for range 3 {
				all := []txn.Publication{
					{Place: 1, CreatedAt: began, SelectorArg: []byte(arg)},
					{Place: 2, CreatedAt: began},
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
				if got := s.stalls.reasons(); !maps.Equal(got, want) {
					t.Errorf("%s: got the stalls %v, want %v", arg, got, want)
				}

				time.Sleep(time.Hour)
			}

			s.route(t.Context(), "t", []txn.Publication{{Place: 1, SelectorArg: []byte(arg)}})
			s.route(t.Context(), "t", []txn.Publication{{Place: 1}})
			if got := s.stalls.reasons(); len(got) > 0 {
				t.Errorf("%s: got the stalls %v after the message has a queue", arg, got)
			}
		})
	}
}

// failing is a slow database with a backlog. A test can make it fail at one message.
type failing struct {
	Store
	unarchived string
	behind     bool // the first message is behind a pending row
	noMore     error

	mu              sync.Mutex
	left            [3 * idleBatchSize]bool // by place: the message has left the table
	archived, moved int
}

func (f *failing) TakePublished(
	_ context.Context, topics []string, limit int, _ func([]txn.Publication),
) (txn.Taken, error) {
	return only(topics[0], f.first(limit, nil), limit), nil
}

func (f *failing) TakeMorePublished(
	_ context.Context, topic string, limit int, unarchived []txn.Publication, _ func([]txn.Publication),
) (txn.Taken, error) {
	if f.noMore != nil {
		return txn.Taken{}, f.noMore
	}
	return only(topic, f.first(limit, unarchived), limit), nil
}

func (f *failing) first(limit int, except []txn.Publication) (taken []txn.Publication) {
	f.mu.Lock()
	defer f.mu.Unlock()

	passed := f.left
	for i := range except {
		passed[except[i].Place] = true
	}

	for i := 0; i < len(passed) && len(taken) < limit; i++ {
		if !passed[i] {
			taken = append(taken, txn.Publication{
				Place:   int64(i),
				Ordered: true,
				Behind:  f.behind && i == 0,
				Route:   txn.Route{Queue: txn.Queue{Broker: "b"}},
				Message: txn.Message{TxID: strconv.Itoa(i), ShardKey: strconv.Itoa(i % 100)},
			})
		}
	}

	return taken
}

func (f *failing) ArchivePublished(ctx context.Context, sent []txn.Publication, at time.Time) error {
	if sent[0].Message.TxID == f.unarchived {
		return deliverytest.ErrAway
	}

	time.Sleep(time.Millisecond)
	return f.FinishPublished(ctx, nil, sent, at, nil)
}

func (f *failing) FinishPublished(
	_ context.Context, _ []string, sent []txn.Publication, _ time.Time, moved []txn.Moved,
) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	for i := range sent {
		f.left[sent[i].Place] = true
	}
	f.archived += len(sent)
	f.moved += len(moved)

	return nil
}

// TestDrain: one step sends each message of a backlog once, and archives each
// visible one. It sends no part after one that has failed, and takes no further
// batch after any failure, a request or a shutdown.
func TestDrain(t *testing.T) {
	type counts struct{ sent, archived, moved int }
	const line = idleBatchSize / 100 // messages of one key in a batch
	for name, tc := range map[string]struct {
		store          *failing
		world          *world
		request, stops bool // during the first batch
		want           counts
	}{
		"nothing fails": {want: counts{3 * idleBatchSize, 3 * idleBatchSize, 0}},
		"the broker is silent": {
			world: &world{StuckID: strconv.Itoa(idleBatchSize + courier.MaxBatchCount)},
			want: counts{
				idleBatchSize + 2*courier.MaxBatchCount, idleBatchSize + courier.MaxBatchCount,
				courier.MaxBatchCount,
			},
		},
		"the broker is busy": {
			world: &world{SendErrs: []error{nil, deliverytest.ErrBusy}},
			want:  counts{2 * courier.MaxBatchCount, courier.MaxBatchCount, 0},
		},
		"archiving fails": {store: &failing{unarchived: "0"}, want: counts{idleBatchSize, idleBatchSize, 0}},
		"taking more fails": {
			store: &failing{noMore: deliverytest.ErrAway},
			want:  counts{idleBatchSize, idleBatchSize, 0},
		},
		"a key has to wait": {
			store: &failing{behind: true},
			want:  counts{idleBatchSize - line, idleBatchSize - line, line},
		},
		"a request comes":       {request: true, want: counts{idleBatchSize, idleBatchSize, 0}},
		"the service is ending": {stops: true, want: counts{idleBatchSize, idleBatchSize, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := cmp.Or(tc.store, &failing{})
			w := cmp.Or(tc.world, &world{})
			w.SendTime = time.Millisecond // the parts reach the database in their order
			ctx, stop := context.WithCancel(t.Context())
			defer stop()

			newPublisher(w, f, func() (at time.Time) {
				if tc.stops && len(w.Deadlines) > 0 {
					stop()
				}
				if tc.request && len(w.Deadlines) > 0 {
					at = time.Now()
				}
				return at
			}).Step(ctx, topicT)

			sent := 0
			for _, call := range w.Calls("event", "wake") {
				sent += strings.Count(call, " ")
			}
			if got := (counts{sent, f.archived, f.moved}); got != tc.want {
				t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
			}
		})
	}
}

// TestWhyUnrouted: a published message without a queue shows its topic's stall.
func TestWhyUnrouted(t *testing.T) {
	s := newPublisher(new(world), nil, nil, Topic{Declared: txn.DeclaredTopic{Name: "t"}})
	s.stalls.note("t", 1, "no topic")

	const want = "published messages wait for a queue, and are sent when they have one: no topic"
	if got := s.WhyUnrouted("t", ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

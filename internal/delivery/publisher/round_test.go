package publisher

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// table is a database with several topics. Each call takes a millisecond.
type table struct {
	*notifying
	size      int           // of each message
	troubled  string        // the topic to which the next two fields apply
	readable  int           // a batch with a higher limit fails
	locked    bool          // a batch cannot be finished
	slowTopic string        // the topic whose sends take seconds
	distance  time.Duration // that a batch of any topic but t0 takes

	mu                      sync.Mutex
	left                    map[string]int
	takes, finishes, failed int
	sending, maxSending     int // bytes
}

func (d *table) do(change func()) {
	time.Sleep(time.Millisecond)

	d.mu.Lock()
	defer d.mu.Unlock()
	change()
}

func (d *table) WaitingTopics(_ context.Context, topics []string) (waiting txn.Poll, _ error) {
	d.do(func() {
		waiting.Topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return d.left[topic] == 0 })
	})
	return waiting, nil
}

func (d *table) TakePublished(
	_ context.Context, topics []string, limit int, _ func([]txn.Publication),
) (taken txn.Taken, err error) {
	d.do(func() {
		d.takes++
		if slices.Contains(topics, d.troubled) && limit > d.readable {
			d.failed++
			err = deliverytest.ErrAway
			return
		}

		taken.WriteBefore = soon()
		for _, topic := range topics {
			n := min(limit, d.left[topic], txn.PublishedBytes/len(topics)/max(1, d.size))
			if n < d.left[topic] {
				taken.More = append(taken.More, topic)
			}
			if n > 0 {
				p := txn.Publication{
					Route:   txn.Route{Queue: txn.Queue{Broker: "b"}},
					Message: txn.Message{Topic: topic, TxID: topic},
				}
				taken.ByTopic = append(taken.ByTopic, slices.Repeat([]txn.Publication{p}, n))
				taken.Bytes += n * d.size
			}
		}

		d.sending += taken.Bytes
		d.maxSending = max(d.maxSending, d.sending)
	})

	return taken, err
}

func (d *table) FinishPublished(
	_ context.Context, topics []string, sent []txn.Publication, _ time.Time, _ []txn.Moved,
) (err error) {
	d.do(func() {
		d.finishes++
		if d.locked && slices.Contains(topics, d.troubled) {
			err = deliverytest.ErrAway
			return
		}

		for i := range sent {
			d.left[sent[i].Message.Topic]--
		}
		d.sending -= len(sent) * d.size
	})

	return err
}

// waiting returns the number of topics that have messages.
func (d *table) waiting() (n int) {
	d.do(func() {
		for _, left := range d.left {
			n += min(left, 1)
		}
	})
	return n
}

// slowTopic is a broker that takes seconds to store the messages of one topic.
type slowTopic struct {
	*world
	topic    string
	distance time.Duration
}

func (b slowTopic) SendBatch(ctx context.Context, messages []*txn.Message, writeBefore time.Time) error {
	if messages[0].Topic != "t0" {
		time.Sleep(b.distance)
	}
	return b.world.SendBatch(ctx, messages[:1], writeBefore)
}

func (b slowTopic) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	if m.Topic == b.topic {
		time.Sleep(3 * time.Second)
	}
	return b.world.Send(ctx, m, writeBefore)
}

// publishing runs a publisher on the table during the test. The topics t0, t1
// and so on begin with the same number of messages.
func publishing(t *testing.T, d *table, topics, each int, change func(*Ports)) *Publisher {
	d.notifying = &notifying{}
	d.left = make(map[string]int)
	s := setup(new(world), slowTopic{new(world), d.slowTopic, d.distance}, change, func(p *Ports) {
		p.Store = d
		for i := range topics {
			name := fmt.Sprint("t", i)
			p.Topics = append(p.Topics, Topic{Declared: txn.DeclaredTopic{Name: name}})
			d.left[name] = each
		}
	})

	schedule(t, s.scheduler)
	deliverytest.RunInBackground(t, func(ctx context.Context) { s.poller.Run(ctx, s.poll) })

	return s
}

// TestRound: a hundred topics are taken and finished together.
func TestRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &table{}
		publishing(t, d, 100, 3, func(*Ports) {})

		time.Sleep(time.Second)
		if got := d.waiting(); got != 0 || d.takes != 1 || d.finishes != 1 {
			t.Errorf("got %d topics left after %d takes and %d finishes, want 0, 1 and 1", got, d.takes, d.finishes)
		}
	})
}

// TestOneTopicHoldsUpNoOther: the other topics of a round go on, whichever step
// of one topic fails or is slow.
func TestOneTopicHoldsUpNoOther(t *testing.T) {
	for name, tc := range map[string]struct {
		table *table
		slow  string
	}{
		"taking fails":       {table: &table{troubled: "t0"}},
		"the broker is slow": {table: &table{}, slow: "t0"},
		"finishing fails":    {table: &table{troubled: "t0", readable: backlogRoundSize, locked: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := tc.table
			d.slowTopic = tc.slow
			publishing(t, d, 10, 1, func(*Ports) {})

			for range 2 {
				time.Sleep(2 * maxRoundWait)
				if got := d.waiting(); got != 1 {
					t.Errorf("%s: got %d topics with messages, want 1", name, got)
				}
				d.do(func() { d.left["t1"]++ })
			}
		})
	}
}

// TestFailingBatchShrinks: a topic whose large batches fail says so, and goes
// on with smaller ones.
func TestFailingBatchShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &table{troubled: "t0", readable: 1}
		s := publishing(t, d, 1, 3, func(*Ports) {})

		time.Sleep(timing.FirstBackoff)
		during := s.obstacles.reasons()

		time.Sleep(10 * timing.FirstBackoff)
		if after := s.obstacles.reasons(); during["t0"] == "" || len(after) > 0 || d.waiting() > 0 {
			t.Errorf("got the reasons %v, and later %v with %d topics left, want one reason, and later none",
				during, after, d.waiting())
		}
	})
}

// TestBacklogsAlternate: sixty backlogs of 20 MB for a far broker leave memory for
// the round of another topic, and all are sent.
func TestBacklogsAlternate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &table{size: 1_000_000, distance: 100 * time.Millisecond}
		memory := quota.New(quota.Backlogs)
		publishing(t, d, 60, 20, func(p *Ports) {
			p.Memory = memory
		})

		time.Sleep(5 * time.Second)
		got := d.waiting()
		want := quota.Backlogs - 2*txn.PublishedBytes
		if got > 0 || d.maxSending > want || memory.Held() > 0 {
			t.Errorf("got %d topics left, %d bytes at a time and %d still held, want none, at most %d and none",
				got, d.maxSending, memory.Held(), want)
		}
	})
}

// TestBacklogsWaitSideBySide: each far topic needs 3.2 s for its 32 batches, however
// many others wait for their broker. The near topic does not wait for any of them.
func TestBacklogsWaitSideBySide(t *testing.T) {
	for _, far := range []int{1, 3, 20} {
		synctest.Test(t, func(t *testing.T) {
			d := &table{size: 200, distance: 100 * time.Millisecond}
			publishing(t, d, 1+far, 8000, func(p *Ports) { p.Memory = quota.New(quota.Backlogs) })

			time.Sleep(500 * time.Millisecond)
			if got := d.waiting(); got != far {
				t.Errorf("%d far topics: got %d topics with messages, want only the far ones", far, got)
			}

			time.Sleep(3500 * time.Millisecond)
			if got := d.waiting(); got != 0 {
				t.Errorf("%d far topics: got %d topics with messages after 4 s, want 0", far, got)
			}
		})
	}
}

// TestBacklogGivesWay: a round takes 2 ms in the database. While requests queue, it
// rests three times as long, and so a backlog keeps a quarter of its speed.
func TestBacklogGivesWay(t *testing.T) {
	for areQueueing, want := range map[bool]int{false: 30, true: 8} {
		synctest.Test(t, func(t *testing.T) {
			d := &table{}
			publishing(t, d, 1, 40*backlogRoundSize, func(p *Ports) {
				p.Backlogs = worker.NewBacklogs(func() bool { return areQueueing }, timing)
			})

			var got int
			time.Sleep(61*time.Millisecond + time.Microsecond)
			d.do(func() { got = d.finishes - 1 }) // the first round is a shared one

			time.Sleep(time.Second)
			if got < want-1 || got > want || d.waiting() > 0 {
				t.Errorf("requests queue: %t: got %d rounds in 60 ms and %d topics left, want %d and none",
					areQueueing, got, d.waiting(), want)
			}
		})
	}
}

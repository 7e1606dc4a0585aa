package deadletters_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/postgres/letters"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// cluster has the dead letters of the group "billing" at several brokers. Unlike real
// brokers, it loses and deletes them when a test says so.
type cluster struct {
	mu       sync.Mutex
	queues   map[string][]deadletters.Letter // by broker
	first    map[string]int64
	unlisted string           // a broker that name servers do not list
	topics   []string         // that the group reads
	denied   error            // of each question about a queue
	deniedAt string           // the only broker that denies; empty: all do
	failures map[string]error // of handing over, by message id; a transient one comes once
	stored   int64
	reads    int
	handed   []string
}

func (c *cluster) add(broker string, ids ...string) {
	for _, id := range ids {
		c.stored++
		c.queues[broker] = append(c.queues[broker], deadletters.Letter{
			Queue:  deadletters.Queue{Group: "billing", Broker: broker},
			Offset: int64(len(c.queues[broker])), DeadAt: time.UnixMilli(c.stored),
			Topic: "orders", MessageID: id, Tag: "\x00\xff",
		})
	}
}

func (c *cluster) DeadLetterGroups(context.Context) (groups, brokers []string, err error) {
	brokers = slices.DeleteFunc(slices.Sorted(maps.Keys(c.queues)), func(b string) bool { return b == c.unlisted })
	return []string{"billing"}, brokers, nil
}

func (c *cluster) denial(q deadletters.Queue) error {
	if c.deniedAt != "" && c.deniedAt != q.Broker {
		return nil
	}
	return c.denied
}

func (c *cluster) SubscribedTopics(_ context.Context, q deadletters.Queue) ([]string, error) {
	return c.topics, c.denial(q)
}

func (c *cluster) DeadLetterBounds(_ context.Context, q deadletters.Queue) (deadletters.Bounds, error) {
	all := c.queues[q.Broker]
	if len(all) == 0 {
		return deadletters.Bounds{}, c.denial(q)
	}
	return deadletters.Bounds{First: c.first[q.Broker], End: int64(len(all)), LastAt: all[len(all)-1].DeadAt}, c.denial(q)
}

func (c *cluster) ReadDeadLetters(
	_ context.Context, q deadletters.Queue, offset int64,
) ([]deadletters.Letter, int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.reads++
	end := min(offset+32, int64(len(c.queues[q.Broker])))
	return c.queues[q.Broker][offset:end], end, nil
}

func (*cluster) DeadLetterBody(context.Context, *deadletters.Letter) ([]byte, error) { return nil, nil }

func (c *cluster) NewCourier(deadletters.Queue, deadletters.CourierOptions) deadletters.Courier {
	return c
}

func (*cluster) Repeats() int64 { return 0 }

func (c *cluster) Hand(_ context.Context, l *deadletters.Letter) error {
	err := c.failures[l.MessageID]
	if errors.Is(err, deadletters.ErrTransient) {
		delete(c.failures, l.MessageID)
	}
	if err == nil {
		c.handed = append(c.handed, l.MessageID)
	}
	return err
}

type fixture struct {
	*pgtest.Env
	*cluster
	service *deadletters.Service
}

func setup(t *testing.T) *fixture {
	t.Parallel()
	e := pgtest.New(t)
	c := &cluster{
		queues: map[string][]deadletters.Letter{"a": nil, "b": nil},
		first:  make(map[string]int64),
		topics: []string{"orders"},
	}

	return &fixture{e, c, deadletters.New(c, letters.New(e.Store.DB), []string{"orders"}, txn.DefaultTiming())}
}

// wantOpen checks the message ids of the open letters, and a part of the list's detail.
func (f *fixture) wantOpen(want, detail string) {
	f.T.Helper()
	page, err := f.service.List(f.T.Context(), deadletters.Filter{State: deadletters.StateOpen}, nil, 100)

	var ids []string
	for _, l := range page.Letters {
		ids = append(ids, l.MessageID)
	}

	hasDetail := strings.Contains(page.Detail, detail) && (page.Detail == "") == (detail == "")
	if got := strings.Join(ids, " "); err != nil || got != want || !hasDetail {
		f.T.Errorf("got %q with the detail %q (%v), want %q with %q", got, page.Detail, err, want, detail)
	}
}

func (f *fixture) wantReplay(want deadletters.Replayed) {
	f.T.Helper()
	open := deadletters.Filter{Group: "billing", State: deadletters.StateOpen}

	got, err := f.service.Replay(f.T.Context(), open, false, func(deadletters.Replayed) {})
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		f.T.Errorf("replay: %v (-want +got):\n%s", err, diff)
	}
}

func (f *fixture) wantRows(want int) {
	f.T.Helper()
	if got := f.Count("txsvc.dead_letters"); got != want {
		f.T.Errorf("got %d rows, want %d", got, want)
	}
}

// A letter that gets the offset of a lost one is open, however far the queue has grown.
func TestReusedOffsets(t *testing.T) {
	for _, after := range []string{"", "x", "x y", "x y z"} {
		t.Run(after, func(t *testing.T) {
			f := setup(t)
			f.add("a", "kept", "lost-1", "lost-2")
			f.wantReplay(deadletters.Replayed{Selected: 3, Replayed: 3})

			f.queues["a"] = f.queues["a"][:1]
			f.add("a", strings.Fields(after)...)
			f.wantOpen(after, "")

			f.add("a", "later")
			f.wantOpen(strings.TrimSpace(after+" later"), "")
		})
	}
}

func TestExpiredLettersLeaveNoRows(t *testing.T) {
	f := setup(t)
	f.add("a", "a1", "a2")
	f.add("b", "b1")
	f.add("a", "a3")
	f.wantOpen("a1 a2 b1 a3", "")

	reads := f.reads
	f.wantOpen("a1 a2 b1 a3", "")
	if f.reads != reads {
		t.Errorf("got %d reads of unchanged queues, want none", f.reads-reads)
	}

	f.first["a"] = 2
	f.wantOpen("b1 a3", "")
	f.wantRows(2)

	f.first["a"] = 3
	f.queues["b"] = nil
	f.wantOpen("", "")
	f.wantRows(0)
	if got := f.Count("txsvc.dead_letter_queues"); got != 0 {
		t.Errorf("got %d queues, want none", got)
	}
}

func TestSaysWhatItCannotSee(t *testing.T) {
	f := setup(t)
	f.add("a", "a1")
	f.add("b", "b1")

	f.denied = errors.New("no right")
	f.wantOpen("", "no right")
	f.wantReplay(deadletters.Replayed{Detail: "no right"})
	f.denied = nil
	f.wantOpen("a1 b1", "")

	f.unlisted = "b"
	f.wantOpen("a1 b1", "broker b has dead letters, and the name servers do not list it")
	f.unlisted = ""
	f.wantOpen("a1 b1", "")

	f.unlisted = "b"
	f.Exec(`UPDATE txsvc.dead_letter_queues SET missing_since = now() - interval '8 days' WHERE broker = 'b'`)
	f.wantOpen("a1", "")
	f.wantRows(1)

	f.service = deadletters.New(nil, letters.New(f.Store.DB), []string{"orders"}, txn.DefaultTiming())
	f.wantOpen("", "a proxy does not show")
}

// Name servers also list the brokers of other clusters, where the service has no account.
func TestForeignBrokerLeavesNoGap(t *testing.T) {
	f := setup(t)
	f.service.IsForeignBroker = func(broker string) bool { return broker == "b" }
	f.add("a", "a1")

	f.denied, f.deniedAt = errors.New("no right"), "b"
	f.wantOpen("a1", "")
	f.wantReplay(deadletters.Replayed{Selected: 1, Replayed: 1})

	f.deniedAt = "a"
	f.wantOpen("", "no right")

	// An orderly consumer can leave a dead letter there. From then on, the broker counts.
	f.add("b", "b1")
	f.wantOpen("b1", "no right")
	f.deniedAt = "b"
	f.wantOpen("b1", "no right")
}

// The rows of a retired broker stay, because only they still tell which messages have
// had no effect.
func TestRetiredBrokerLeavesNoGap(t *testing.T) {
	f := setup(t)
	f.add("b", "b1")
	f.wantOpen("b1", "")

	f.unlisted = "b"
	f.service.IsRetired = func(broker string) bool { return broker == "a" }
	f.wantOpen("b1", "broker b has dead letters")
	f.service.IsRetired = func(broker string) bool { return broker == "b" }
	f.wantOpen("b1", "")
}

func TestForeignGroupIsNotRead(t *testing.T) {
	f := setup(t)
	f.topics = []string{"foreign"}
	f.add("a", "a1")

	f.wantOpen("", "")
	f.wantReplay(deadletters.Replayed{Detail: "no broker knows a group billing in txsvc's topics, so check its name, or let it read first"})
	f.wantRows(0)
}

// Only letters that a broker has accepted are marked. One broker's refusal does not
// hold up another broker.
func TestFailedLettersStayOpen(t *testing.T) {
	f := setup(t)
	f.add("a", "busy", "too-large", "fine", "refused", "untried")
	f.add("b", "b1")
	f.failures = map[string]error{
		"busy":      deadletters.ErrTransient,
		"too-large": fmt.Errorf("too large: %w", deadletters.ErrLetter),
		"refused":   errors.New("no right"),
	}

	f.wantReplay(deadletters.Replayed{Selected: 6, Replayed: 3, Failed: 3, Detail: f.failures["too-large"].Error()})
	f.wantOpen("too-large refused untried", "")

	f.failures = nil
	f.wantReplay(deadletters.Replayed{Selected: 3, Replayed: 3})
	if got, want := strings.Join(f.handed, " "), "busy fine b1 too-large refused untried"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

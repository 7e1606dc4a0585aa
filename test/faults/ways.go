package faults

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Way is a way in which a message enters RocketMQ.
type Way string

// The ways.
const (
	Half     Way = "half message"
	Ordered  Way = "ordered"
	Outbox   Way = "outbox"
	External Way = "external"
	Publish  Way = "txsvc.publish"
	Further  Way = "further messages"
	Producer Way = "package producer"
	Proxied  Way = "behind a proxy"
	// ProxiedHalves is a TRANSACTION topic behind a proxy.
	ProxiedHalves Way = "TRANSACTION topic"
)

// ways are the columns of the table of faults against ways.
var ways = []Way{Half, Ordered, Outbox, External, Publish, Further, Producer, ProxiedHalves, Proxied}

// isRepaired reports whether the service sends the messages of the way again
// after a broker has lost them. Package producer has no rows.
func (w Way) isRepaired() bool { return w != Producer }

func (w Way) isProxied() bool { return w == Proxied || w == ProxiedHalves }

// emptyCells is a set of cells of that table, with the reason why these faults
// cannot touch these ways.
type emptyCells struct {
	faults []string
	ways   []Way
	reason string
}

// allowedEmptyCells has all cells that may be empty. Any other empty cell fails
// a run.
var allowedEmptyCells = []emptyCells{
	{
		[]string{"participant-kill", "participant-pause"},
		[]Way{Half, Ordered, Outbox, Publish, Further, Producer, Proxied, ProxiedHalves},
		"only external kinds have a participant",
	},
	{
		[]string{"die-prepared", "die-deciding", "die-decided"}, []Way{Producer, Proxied, ProxiedHalves},
		"only external kinds reach this point, and the shop and the replica behind the proxy have none",
	},
	{
		[]string{"die-half-sent", "die-end-sent", "die-end-answered"}, []Way{Proxied, ProxiedHalves},
		"behind a proxy no half message precedes its transaction, so no transaction reaches this point",
	},
	{
		[]string{"slow-local"}, []Way{Outbox, Publish, Proxied, ProxiedHalves},
		"the broker has nothing before the COMMIT, so it has nothing to ask about",
	},
	{
		[]string{"slow-local"}, []Way{External},
		"the participant runs the local transaction; participant-pause makes that slow",
	},
	{
		[]string{"network-nameserver", "nameservers-disagree"}, []Way{Proxied, ProxiedHalves},
		"the service has no connection to a name server; nameserver-restart takes the name server away from the proxy",
	},
}

// whyEmpty returns the number of the reason, from 1 on, why the fault cannot
// touch the way, or 0 if the fault can touch it.
func whyEmpty(fault string, way Way) int {
	return 1 + slices.IndexFunc(allowedEmptyCells, func(e emptyCells) bool {
		return slices.Contains(e.faults, fault) && slices.Contains(e.ways, way)
	})
}

// tally counts the messages of one way that its load has begun and ended. A
// message counts whether or not it commits.
type tally struct {
	mu           sync.Mutex
	begun, ended int
}

func (t *tally) add(begun, ended int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.begun += begun
	t.ended += ended
}

func (t *tally) read() (begun, ended int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.begun, t.ended
}

func (t *tally) begin() (ended func()) {
	t.add(1, 0)
	return func() { t.add(0, 1) }
}

// Write takes the output of a process that makes the load: "+" for each message
// that it begins, and "-" for each that it ends.
func (t *tally) Write(marks []byte) (int, error) {
	for _, mark := range marks {
		switch mark {
		case '+':
			t.add(1, 0)
		case '-':
			t.add(0, 1)
		}
	}
	return len(marks), nil
}

// endAll ends the messages of a process that has ended.
func (t *tally) endAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = t.begun
}

// awaitUnderWay waits until a message is under way, so that killing or pausing
// the process of the load hits one.
func (t *tally) awaitUnderWay(ctx context.Context) {
	for until := time.Now().Add(holdTimeout); time.Now().Before(until); {
		if begun, ended := t.read(); begun > ended || !pause.For(ctx, time.Millisecond) {
			return
		}
	}
}

// watch measures one line of the table while a fault is on.
type watch struct {
	tallies map[Way]*tally
	ended   map[Way]int // when the fault began; it has only the ways that the fault can touch
}

func (w *world) watch(fault string) *watch {
	v := &watch{tallies: w.tallies, ended: make(map[Way]int)}
	for _, way := range ways {
		if whyEmpty(fault, way) == 0 {
			_, v.ended[way] = w.tallies[way].read()
		}
	}
	return v
}

// cells returns how many messages of each way have been under way at some time
// since the fault began.
func (v *watch) cells() map[Way]int {
	cells := make(map[Way]int)
	for way, ended := range v.ended {
		begun, _ := v.tallies[way].read()
		cells[way] = begun - ended
	}
	return cells
}

// unreached returns the ways whose cells are 0.
func unreached(cells map[Way]int) []Way {
	return slices.DeleteFunc(slices.Clone(ways), func(way Way) bool {
		n, touched := cells[way]
		return !touched || n > 0
	})
}

// watchKey is the key of the watch in the context of an event.
type watchKey struct{}

// holdTimeout is how long a fault waits for a message of a way. Other faults may
// have stopped the load of that way.
const holdTimeout = 10 * time.Second

// hold leaves a fault on for the duration, and then until it has met a message
// of each way. At a low rate, a short fault would miss some ways.
func hold(ctx context.Context, d time.Duration) {
	pause.For(ctx, d)
	if v, ok := ctx.Value(watchKey{}).(*watch); ok {
		v.await(ctx, holdTimeout)
	}
}

// await waits until no cell is empty, or the limit is over.
func (v *watch) await(ctx context.Context, limit time.Duration) {
	until := time.Now().Add(limit)
	for len(unreached(v.cells())) > 0 && time.Now().Before(until) && ctx.Err() == nil {
		pause.For(ctx, 10*time.Millisecond)
	}
}

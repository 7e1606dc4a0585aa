package delivery

import (
	"context"
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// announceAfter is how long this process tries to deliver new rows alone before it asks other replicas for help. It also
// limits the notifications to twenty per second.
const announceAfter = 50 * time.Millisecond

// outboxWork has the methods of the outbox that the type replicas calls.
type outboxWork interface {
	Wake(name txn.Group)
	Idle() bool
}

// lineWork has the methods of package lines that the type replicas calls.
type lineWork interface {
	Look(topic string)
	Idle() bool
}

// replicas finds waiting rows of other replicas, and asks other replicas for help with rows of this one. It is safe for
// concurrent use.
type replicas struct {
	store  Store
	outbox outboxWork
	lines  lineWork
	woken  func() // called after each notification, because there may be a new published message
	timing txn.Timing
	log    *slog.Logger

	notified chan struct{} // another replica asks for help
	behind   chan struct{} // this process may need help with new rows
	asked    chan struct{} // makes announce notify the replicas at once, even if this one keeps up
}

func newReplicas(store Store, outbox outboxWork, lines lineWork, woken func(), timing txn.Timing, log *slog.Logger) *replicas {
	return &replicas{
		store: store, outbox: outbox, lines: lines, woken: woken, timing: timing, log: log,
		notified: make(chan struct{}, 1), behind: make(chan struct{}, 1), asked: make(chan struct{}, 1),
	}
}

// seek looks for waiting rows every Timing.PollEvery, and when another replica asks for help.
func (r *replicas) seek(ctx context.Context) {
	pause.Every(ctx, r.timing.PollEvery, r.notified, r.find)
}

func (r *replicas) find(ctx context.Context) {
	found, err := r.store.Groups(ctx)
	if err != nil {
		r.log.DebugContext(ctx, "looking for rows that wait in the outbox or in lines", "error", err)
		return
	}
	for _, name := range found {
		if name.Broker == "" {
			r.lines.Look(name.Topic)
		} else {
			r.outbox.Wake(name)
		}
	}
}

// listen receives the requests of other replicas for help.
func (r *replicas) listen(ctx context.Context) {
	r.store.Listen(ctx, func() {
		pause.Wake(r.notified)
		r.woken()
	})
}

// announce asks other replicas for help if this one has not delivered new rows at once. It does not ask if this replica
// keeps up, or if no broker accepts messages anyway. NOTIFY is never part of a business transaction, because there it would
// make all COMMITs wait for one another.
func (r *replicas) announce(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.asked:
		case <-r.behind:
			pause.For(ctx, announceAfter)
			if r.outbox.Idle() && r.lines.Idle() {
				continue
			}
		}
		r.notify(ctx)
	}
}

func (r *replicas) notify(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.CallWithin)
	defer cancel()
	if err := r.store.Notify(ctx); err != nil {
		r.log.DebugContext(ctx, "asking other replicas for help; they look by themselves", "error", err)
	}
}

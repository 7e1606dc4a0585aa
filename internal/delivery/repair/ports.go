// Package repair finds the messages that a broker has confirmed and then lost,
// and has them sent again.
//
// The [Watch] notices when a broker may have lost messages (watch.go), holds
// other messages back, and resends the lost ones first (hold.go, partial.go).
// Behind a proxy, the Watch follows receipts (receipts.go), and resends a whole
// stretch of time (stretch.go).
//
// The [Reconciler] compares delivered rows with the brokers' queues, and makes
// the rows of missing messages pending again.
// Three callers share one comparison (compare.go):
//
//   - Repair runs after a broker has started again, and first finds out how far
//     back the loss goes (repair.go, checkpoint.go). It then finds the truncated
//     queues (suspects.go, truncations.go), and keeps consumer groups from
//     skipping messages (reconnect.go, states.go). Review finishes its open work
//     later (review.go);
//   - Reconcile compares a span of time for an operator (reconcile.go), and
//     finds messages without a row (orphans.go);
//   - Restore compares one row.
//
// All times are by the database's clock, unless a comment names another.
package repair

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// Config has the settings of a Reconciler.
type Config struct {
	Topics    []string      // all topics of the service
	NoRewind  []string      // topics whose consumer groups must not be moved
	Retention time.Duration // of rows; 0: forever
}

// Ports are the interfaces that a Reconciler uses.
type Ports struct {
	Store     Store
	Logs      Logs
	Consumers Consumers
	Evidence  Evidence
	// IsGone reports whether an operator has declared the broker gone, and it
	// does not answer. All its messages are missing then.
	IsGone func(broker string) bool
	// Wake tells the replicas that rows are pending again.
	Wake func()
	// Lost counts lost messages by broker and result; it may be nil.
	Lost metrics.Counters
}

// Store has the rows, and the incarnations and losses of brokers.
type Store interface {
	// Now returns the database's time.
	Now(ctx context.Context) (time.Time, error)
	// SentPage returns the first rows that match, oldest first, and the time at
	// which the next page begins.
	SentPage(ctx context.Context, q txn.SentQuery) (rows []txn.Sent, next time.Time, err error)
	// SentRow returns the row with the id, unless it is missing or pending.
	SentRow(ctx context.Context, id string) ([]txn.Sent, error)
	// LastSent returns the broker's last row in a span of time, if a short
	// search finds one.
	LastSent(ctx context.Context, broker string, since, until time.Time) ([]txn.Sent, error)
	// BusyTopics returns a topic of each broker for which a short search finds that
	// many deliveries in a span of time.
	BusyTopics(ctx context.Context, brokers []string, since, until time.Time, rows int) (map[string]string, error)
	// Resend makes rows pending that have a body and have not changed since
	// they were read, and returns their number. Their next holder sends them
	// without looking for them.
	Resend(ctx context.Context, rows []txn.Sent, by, reason string) (int64, error)
	// MarkInDoubt makes tracked rows pending. Their next holder looks for their messages.
	MarkInDoubt(ctx context.Context, ids []string) error
	// Unsent counts the rows that Resend has changed since a time, and that are
	// still pending.
	Unsent(ctx context.Context, since time.Time) (int64, error)
	// Pending counts the committed messages that are not known to be visible.
	Pending(ctx context.Context) (txn.Pending, error)
	// PendingQueues returns the queues with pending messages that the broker has lost,
	// or that may have been sent to it before a time.
	PendingQueues(ctx context.Context, broker string, before time.Time) ([]txn.PendingQueue, error)
	// AllTopics returns the topics of all services of the database, and those among
	// them whose consumer groups must not be moved.
	AllTopics(ctx context.Context) (all, noRewind []string, err error)
	// MessageIDs returns the UNIQ_KEY of each committed transaction among the ids.
	MessageIDs(ctx context.Context, ids []string) (map[string]string, error)
	// DeletedUntil returns the latest delivery among the rows that the
	// retention has deleted.
	DeletedUntil(ctx context.Context) (time.Time, error)

	// ResentIDs returns the broker's pending rows that Resend has changed, in
	// the order of their first delivery. The messages of rows that were changed
	// before noticedAt are looked for again.
	ResentIDs(ctx context.Context, broker string, noticedAt time.Time) ([]string, error)
	// ClaimResent leases such rows, except those that have to wait for another
	// row of their ordered key.
	ClaimResent(ctx context.Context, broker string, ids []string) ([]txn.Claim, error)
	// FlushMarks returns when all delivered marks are in the database.
	FlushMarks(ctx context.Context) error

	// RecordIncarnation stores the incarnation to which this process has connected,
	// and reports whether that has changed anything. It asks for a comparison unless
	// replicas have seen the same incarnation within unseen. leftOther is when this
	// process last used another incarnation; zero: never. Delivered marks from
	// before a comparison was asked for are refused.
	RecordIncarnation(
		ctx context.Context, broker, incarnation string, unseen time.Duration, leftOther time.Time,
	) (asked bool, err error)
	// TouchIncarnation stores that the incarnation has answered at this time, unless
	// it needs a comparison. The result is zero for an unknown broker.
	TouchIncarnation(ctx context.Context, broker, incarnation string, at time.Time) (txn.KnownBroker, error)
	// EndComparison ends the comparison that was asked for at the loss's
	// NoticedAt, and so the hold.
	EndComparison(ctx context.Context, l txn.Loss) error

	// RecordLoss stores the counts and the unreadable queues of a loss. It adds
	// to the counts of an existing record.
	RecordLoss(ctx context.Context, l *txn.Loss) error
	// ClaimLoss leases a recorded loss. It returns nil if the loss is not due.
	ClaimLoss(ctx context.Context, broker string, noticedAt time.Time, lease time.Duration) (*txn.Loss, error)
	// ReleaseLoss stores the groups and queues of a claimed loss. The loss is
	// due again after the pause.
	ReleaseLoss(ctx context.Context, l *txn.Loss, pause time.Duration) error
	// AuditRewind runs rewind between the begin and the end of its audit
	// record. rewind reports whether it has succeeded.
	AuditRewind(ctx context.Context, group, reason string, rewind func() bool) error
	// Losses returns the recent losses and all that wait, newest first.
	Losses(ctx context.Context) ([]txn.Loss, error)
	// OpenLosses is Losses without the finished ones. Only a loss whose review is
	// due has its Rewound.
	OpenLosses(ctx context.Context) ([]txn.Loss, error)
	// LossesOf is Losses for one broker. It leaves out the losses that were noticed
	// before since, unless they still have truncations.
	LossesOf(ctx context.Context, broker string, since time.Time) ([]txn.Loss, error)
	// EndRepairs gives a loss its next state when all its messages are visible again.
	EndRepairs(ctx context.Context) error
	// HandleLosses ends the wait of the losses that were noticed before a time.
	HandleLosses(ctx context.Context, before time.Time) error
}

// Connections knows the brokers.
type Connections interface {
	// Brokers returns the names of the known brokers.
	Brokers() []string
	// Connection identifies the present connection to the broker, or is 0. A
	// broker does not restart during a connection.
	Connection(broker string) uint64
}

// Logs reads what brokers have stored. Its times are by the broker's clock. An
// error has txn.ReasonNoQueue if the broker lacks the topic, and
// txn.ReasonWithheld if it does not let the service read the queue.
type Logs interface {
	// Index stores and finds checkpoints, which are index probes to the broker.
	evidence.Index
	Connections

	// Incarnation asks the broker to describe itself, which is costly for the broker.
	Incarnation(ctx context.Context, broker string) (txn.Incarnation, error)
	// Offset returns the offset of the first message that was stored at this
	// time or later, or else the end of the queue. The zero time asks for the
	// end.
	Offset(ctx context.Context, topic string, q txn.Queue, at time.Time) (int64, error)
	// Read calls visit with each message from one offset up to another, in no
	// particular order.
	Read(ctx context.Context, topic string, q txn.Queue, from, to int64, visit func(txn.Queued)) error
	// Locate looks a message up in the broker's index.
	Locate(ctx context.Context, topic string, q txn.Queue, uniqKey string) (txn.Located, error)
	// AllQueues returns the topic's queues on all brokers, even if they are
	// closed for reading or writing.
	AllQueues(ctx context.Context, topic string) ([]txn.Queue, error)
}

// Consumers reads and changes the offsets of consumer groups.
type Consumers interface {
	// GroupOffsets returns the position of each group in the queue. If the
	// broker refuses to list the groups, the result is one group without a
	// name.
	GroupOffsets(ctx context.Context, topic string, q txn.Queue) ([]txn.GroupOffset, error)
	// TopicGroups sums up the groups in all of the topic's queues on the broker. Its
	// cost does not depend on the number of queues.
	TopicGroups(ctx context.Context, topic, broker string) (txn.TopicGroups, error)
	// HasHiddenConsumer reports whether the group has recently pulled from the topic
	// of the truncation, and has no connection to its broker. The result is false if the
	// broker refuses to tell.
	HasHiddenConsumer(ctx context.Context, truncation *txn.Truncation, group string) (bool, error)
	// Rewind sets a group's offset in the queue of the truncation, and makes its
	// running consumer follow. refusal says why that is impossible. After an
	// error, a retry may succeed.
	Rewind(ctx context.Context, truncation *txn.Truncation, group string, offset int64) (refusal string, err error)
	// StoreOffset is like Rewind, but changes only the offset at which the group
	// starts. A running consumer overwrites that offset. StoreOffset returns
	// txn.ErrResetWaits if the broker keeps the offset of a reset instead.
	StoreOffset(ctx context.Context, truncation *txn.Truncation, group string, offset int64) (refusal string, err error)
	// RewindCommand returns the shell command with which an operator does what
	// Rewind does.
	RewindCommand(ctx context.Context, truncation *txn.Truncation, group string, offset int64) string
}

// Evidence knows which brokers answer, and how far their queues have followed
// their logs.
type Evidence interface {
	// Queued reports whether all messages that the broker's log had at a time
	// of this process's clock are in their queues. It starts index probes to
	// the topic.
	Queued(broker, topic string, at time.Time) bool
}

// Reconciler compares rows with queues. It is safe for concurrent use.
type Reconciler struct {
	ports       Ports
	config      Config
	timing      txn.Timing
	checkpoints checkpoints
}

// NewReconciler returns a Reconciler.
func NewReconciler(ports Ports, config Config, timing txn.Timing) *Reconciler {
	return &Reconciler{ports: ports, config: config, timing: timing}
}

// topics is Store.AllTopics with the topics of this service, which may not be
// declared yet. One replica repairs for all services of a database.
func (r *Reconciler) topics(ctx context.Context) (all, noRewind []string, err error) {
	all, noRewind, err = r.ports.Store.AllTopics(ctx)
	all = slices.Concat(all, r.config.Topics)
	slices.Sort(all)

	return slices.Compact(all), slices.Concat(noRewind, r.config.NoRewind), err
}

// clockError is how far the measured difference between a broker's clock and
// the database's can be wrong.
const clockError = 2 * time.Second

// margin is the longest time between a row's At and the moment at which the
// broker has stored its message.
func (r *Reconciler) margin() time.Duration { return r.timing.Lease() + clockError }

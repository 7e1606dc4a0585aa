// Package deadletters lists the messages that consumer groups have given up, and
// hands them to their group again.
//
// A broker keeps a group's dead letters in one queue, and can neither search that
// queue nor mark a message in it. So the database has an index of the queues, without
// the bodies. Each call first adds the new dead letters to the index, and removes
// those that the broker has deleted.
package deadletters

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Queue names the dead letters of one consumer group at one broker.
type Queue struct{ Group, Broker string }

// Letter is a message that a consumer group has given up.
type Letter struct {
	Queue
	Offset int64
	DeadAt time.Time // when the broker stored it; tells letters apart that had the same offset

	Topic       string // to which the message was published
	MessageID   string
	Transaction string // the full id; empty: the message has no transaction
	Kind, Tag   string
	Keys        []string
	Tries       int       // as far as the broker has counted them
	ReplayedAt  time.Time // zero: the letter is open
}

// State tells open dead letters from replayed ones. The zero value selects both.
type State string

// The states of a dead letter.
const (
	StateOpen     State = "open"
	StateReplayed State = "replayed"
)

// Filter selects dead letters of the configured topics. A zero field selects all.
type Filter struct {
	Group, Topic           string
	Transaction, MessageID string
	Since, Until           time.Time // both inclusive
	State                  State

	// The limits of a principal; see txn.Filter.
	Tenant        *string
	Kinds, Topics []string
}

// Counts sums up the dead letters of each group that has any.
type Counts struct {
	Groups []GroupCount // sorted by name
	Detail string       // for users: why the answer is incomplete; empty: it is complete
	// Unseen has the groups whose counts may be too low. If it is empty although
	// there is a Detail, that holds for all groups.
	Unseen []string
}

// GroupCount sums up the dead letters of one group.
type GroupCount struct {
	Group        string
	Topics       []string // of its dead letters, sorted
	Count, Open  int64    // Count includes those that were replayed
	NewestAt     time.Time
	NewestOpenAt time.Time // zero: none is open
}

// Page is a part of a list, oldest dead letter first.
type Page struct {
	Letters []Letter
	HasMore bool
	Detail  string // for users: why dead letters may be missing; empty: none is
}

// Bounds describes a queue at its broker. A queue that does not exist is empty.
type Bounds struct {
	First, End int64
	LastAt     time.Time // when the broker stored the letter before End
}

// Cursor says how much of a queue the index has.
type Cursor struct {
	Queue
	Bounds
	MissingSince time.Time // since when name servers do not list the broker; zero: they do
}

// Brokers reads dead letters; rocketmq.Client implements it. Users may see the texts
// of its errors.
type Brokers interface {
	// DeadLetterGroups returns the groups that have a dead-letter topic, and all brokers.
	DeadLetterGroups(ctx context.Context) (groups, brokers []string, err error)
	// SubscribedTopics returns the topics in which the group has offsets at the broker.
	SubscribedTopics(ctx context.Context, q Queue) ([]string, error)
	// DeadLetterBounds returns the offsets of the queue.
	DeadLetterBounds(ctx context.Context, q Queue) (Bounds, error)
	// ReadDeadLetters returns a few letters from the offset on, and where to go on.
	ReadDeadLetters(ctx context.Context, q Queue, offset int64) (letters []Letter, next int64, err error)
	// DeadLetterBody returns the body of the letter, or nil if the broker has it no more.
	DeadLetterBody(ctx context.Context, l *Letter) ([]byte, error)
	// NewCourier returns the courier for one replay of the queue.
	NewCourier(q Queue, options CourierOptions) Courier
}

// Index stores what is known about dead letters; letters.Table implements it.
type Index interface {
	// Cursors returns the cursors of the group, or of all groups if it is empty.
	Cursors(ctx context.Context, group string) ([]Cursor, error)
	// Add stores the letters together with the cursor. It moves a cursor back only if
	// restarts is true. A letter that is stored already keeps its state.
	Add(ctx context.Context, c Cursor, letters []Letter, restarts bool) error
	// Trim deletes the letters before the offset.
	Trim(ctx context.Context, q Queue, offset int64) error
	// Drop deletes the cursor and all its letters.
	Drop(ctx context.Context, c Cursor) error

	// Count sums up the selected letters by group.
	Count(ctx context.Context, f *Filter) ([]GroupCount, error)
	// List returns the selected letters that follow after, which may be nil.
	List(ctx context.Context, f *Filter, after *Letter, limit int) ([]Letter, error)
	// Take calls send with the next selected letters of the queue in [from, end), and
	// marks the offsets that send returns as replayed. While send runs, each other
	// call for the queue returns ErrBusy.
	Take(ctx context.Context, q Queue, f *Filter, from, end int64, send func([]Letter) []int64) error
}

// ErrBusy means that another replay works on the queue at the moment.
var ErrBusy = errors.New("another replay holds the queue")

// textProxied is the reason why a service behind a proxy knows no dead letters.
const textProxied = "a proxy does not show dead letters"

// Service answers questions about dead letters, and replays them. It is safe for
// concurrent use. Its errors are *txn.Error, unless ctx has ended.
type Service struct {
	// IsForeign reports whether a group is known to read none of the topics. The service
	// has no rights on other applications' groups, and that leaves no gap.
	IsForeign func(group string) bool
	// IsListed reports whether a group is known to read one of the topics. It may have
	// no offsets yet.
	IsListed func(group string) bool
	// IsForeignBroker reports whether a broker is known to have none of the topics. It
	// may be of another cluster, so it leaves no gap before it has shown a dead letter.
	IsForeignBroker func(broker string) bool
	// IsRetired reports whether an operator has declared a broker gone for good. Its
	// absence then leaves no gap.
	IsRetired func(broker string) bool

	brokers Brokers
	index   Index
	topics  []string
	timing  txn.Timing
}

// New returns the service for the configured topics. Behind a proxy, brokers is nil.
func New(brokers Brokers, index Index, topics []string, timing txn.Timing) *Service {
	never := func(string) bool { return false }

	return &Service{
		IsForeign: never, IsListed: never, IsForeignBroker: never, IsRetired: never,
		brokers: brokers, index: index, topics: topics, timing: timing,
	}
}

// Count sums up the selected dead letters. When ctx ends, it stops asking the brokers
// and answers with what it knows; the next call goes on from there.
func (s *Service) Count(ctx context.Context, f Filter) (Counts, error) {
	if s.brokers == nil {
		return Counts{Detail: textProxied}, nil
	}

	gaps, err := s.refresh(ctx, f.Group)
	if err != nil {
		return Counts{}, databaseError(err)
	}

	groups, err := s.index.Count(context.WithoutCancel(ctx), s.narrow(f))
	if err != nil {
		return Counts{}, databaseError(err)
	}

	counts := Counts{Groups: groups, Detail: gaps.detail(), Unseen: gaps.groups()}
	if counts.Detail != "" || f.Tenant == nil || *f.Tenant != "" {
		return counts, nil
	}

	// A principal without a tenant sees the activity of all tenants, so it would take a
	// complete count for that of the whole service.
	f.Tenant = nil
	all, err := s.index.Count(context.WithoutCancel(ctx), s.narrow(f))
	if err != nil {
		return Counts{}, databaseError(err)
	}
	if sumOpen(all) > sumOpen(groups) {
		counts.Detail = "tenants have open dead letters, which this key may not see"
	}

	return counts, nil
}

func sumOpen(groups []GroupCount) (n int64) {
	for _, g := range groups {
		n += g.Open
	}
	return n
}

// List returns up to limit dead letters that follow after, which may be nil. It
// treats ctx as Count does.
func (s *Service) List(ctx context.Context, f Filter, after *Letter, limit int) (Page, error) {
	if s.brokers == nil {
		return Page{Detail: textProxied}, nil
	}

	gaps, err := s.refresh(ctx, f.Group)
	if err != nil {
		return Page{}, databaseError(err)
	}

	letters, err := s.index.List(context.WithoutCancel(ctx), s.narrow(f), after, limit+1)
	if err != nil {
		return Page{}, databaseError(err)
	}

	return Page{Letters: letters[:min(len(letters), limit)], HasMore: len(letters) > limit, Detail: gaps.detail()}, nil
}

// Body returns the body of a letter that List has returned, or nil if its broker has
// deleted it since.
func (s *Service) Body(ctx context.Context, l *Letter) ([]byte, error) {
	body, err := s.brokers.DeadLetterBody(ctx, l)
	if err != nil {
		return nil, txn.BrokerUnavailable(err, "%s", err)
	}

	return body, nil
}

// narrow limits the filter to the configured topics. Afterwards, an empty list of
// topics selects nothing.
func (s *Service) narrow(f Filter) *Filter {
	allowed := f.Topics
	f.Topics = slices.DeleteFunc(slices.Clone(s.topics), func(topic string) bool {
		return len(allowed) > 0 && !slices.Contains(allowed, topic)
	})

	return &f
}

func databaseError(err error) error {
	return txn.DatabaseUnavailable(err, "the database did not answer")
}

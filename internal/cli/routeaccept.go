package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type routeAcceptCommand struct {
	Topic  string         `arg:"" help:"The topic."`
	Pause  *time.Duration `help:"How long to refuse requests for keys that change their queue; at least 10s. By default 30s, or more if a kind has a long timeout."`
	DryRun bool           `help:"Only show what would change."`
	routeSource
}

// Run shows the accepted and the live queues of a topic, and accepts the live ones.
func (c *routeAcceptCommand) Run(ctx context.Context, code server.Code, out output) error {
	if err := c.fillFromDev(ctx, out); err != nil {
		return err
	}
	if minPause := txn.DefaultTiming().AcceptPause; c.Pause != nil && *c.Pause < minPause {
		return fmt.Errorf("--pause %s is too short for all replicas to see the change: give at least %s",
			*c.Pause, minPause)
	}

	topicDefault, kinds, err := c.destinations(code, c.Topic)
	if err != nil {
		return err
	}
	if err := c.Database.Check(); err != nil {
		return err
	}
	if c.Pause == nil {
		c.Pause = new(defaultPause(kinds))
	}

	return c.withTopics(ctx, out, func(mq topicReader) error {
		queues, err := c.liveQueues(ctx, mq)
		if err != nil {
			return err
		}

		destinations := refusingDestinations(topicDefault, kinds)
		selector, err := orderedSelector(ctx, mq, destinations)
		if err != nil {
			return err
		}

		return c.withAccepted(ctx, out, func(store *accepted.Lists) error {
			if err := c.checkDropped(ctx, mq, store, queues); err != nil {
				return err
			}
			return c.accept(ctx, out, store, destinations, queues, selector)
		})
	})
}

// consumersPause is the part of the default pause in which consumers finish a
// key's old queue.
const consumersPause = 25 * time.Second

// defaultPause returns a pause that also covers a request which has just got the
// old queue, and then takes its kind's whole timeout.
func defaultPause(kinds []*txn.Kind) time.Duration {
	longest := txn.DefaultTiming().LocalTimeout
	for _, k := range kinds {
		if k.OnChange == txn.OnChangeRefuse {
			longest = max(longest, k.Timeout)
		}
	}

	return longest + consumersPause
}

// checkDropped fails if the live queues lack an accepted broker that is down.
// Name servers forget such a broker. Its keys would move, and overtake the
// unread messages on its disk.
func (c *routeAcceptCommand) checkDropped(
	ctx context.Context, mq topicReader, store *accepted.Lists, live []txn.Queue,
) error {
	direct, ok := mq.(*rocketmq.Client)
	if !ok { // a proxy does not say which brokers run
		return nil
	}

	running, err := direct.Masters(ctx)
	if err != nil {
		return withoutCode(err)
	}
	retired, err := store.RetiredBrokers(ctx)
	if err != nil {
		return err
	}
	lists, err := store.AcceptedQueues(ctx, []string{c.Topic})
	if err != nil {
		return err
	}

	for _, q := range lists[c.Topic].Queues {
		if !slices.Contains(live, q) && !slices.Contains(running, q.Broker) && !slices.Contains(retired, q.Broker) {
			return fmt.Errorf("broker %[1]s has accepted queues of topic %[2]s, but is down, so its keys would "+
				"overtake their unread messages: start it, or run txsvc route gone %[1]s if it will never return",
				q.Broker, c.Topic)
		}
	}

	return nil
}

// liveQueues returns the topic's live queues. It fails if one of the topic's
// brokers has no master now.
func (c *routeAcceptCommand) liveQueues(ctx context.Context, mq topicReader) ([]txn.Queue, error) {
	queues, err := mq.Queues(ctx, c.Topic)
	if err != nil {
		return nil, withoutCode(err)
	}

	if txn.IsAnyQueue(queues) {
		return nil, fmt.Errorf("topic %s has no queues to accept: %s", c.Topic, txn.AnyRoute.Reason)
	}

	layout, err := mq.Topic(ctx, c.Topic)
	if err != nil {
		return nil, withoutCode(err)
	}
	if len(layout.Absent) > 0 {
		return nil, fmt.Errorf("topic %s has queues on brokers that have no master now: %s",
			c.Topic, strings.Join(layout.Absent, ", "))
	}

	return queues, nil
}

// refusingDestinations returns the destinations with on_change: refuse. The
// map's keys are labels for the output, such as "kind order.create".
func refusingDestinations(topicDefault txn.Destination, kinds []*txn.Kind) map[string]txn.Destination {
	found := make(map[string]txn.Destination)
	if topicDefault.OnChange == txn.OnChangeRefuse {
		found["messages without a kind"] = topicDefault
	}

	for _, k := range kinds {
		if k.OnChange == txn.OnChangeRefuse {
			found["kind "+k.Name] = k.Destination
		}
	}

	return found
}

// orderedSelector returns the selector of ordered messages as text. A topic and its
// ordered kinds share it. It is empty when there are none.
func orderedSelector(ctx context.Context, mq topicReader, destinations map[string]txn.Destination) (string, error) {
	for _, d := range destinations {
		if d.OrderedSelector == "" {
			continue
		}
		if !d.Java {
			return routing.OrderedSelector(d, ""), nil
		}

		java, err := mq.JavaQueues(ctx, d.Topic)
		return routing.OrderedSelector(d, java.Order), withoutCode(err)
	}

	return "", nil
}

// queueChange has a topic's accepted queues before and after txsvc route accept.
type queueChange struct {
	Topic      string      `json:"topic"`
	Before     queueList   `json:"before"`
	After      queueList   `json:"after"`
	Used       bool        `json:"used"` // a selector has on_change: refuse
	Moves      []keyMoves  `json:"moves"`
	HasChanged bool        `json:"changes"`
	Accepted   *acceptance `json:"accepted"` // null: nothing was accepted, because nothing changes or with --dry-run
}

type queueList struct {
	Version  int64       `json:"version,omitempty"`
	Queues   []txn.Queue `json:"-"`
	Listed   []queueJSON `json:"queues"`
	Selector string      `json:"selector,omitempty"` // the selector of the topic's ordered messages
}

type queueJSON struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
}

// keyMoves says which share of the shard keys gets another queue, for one kind or
// for messages without a kind.
type keyMoves struct {
	Of       string   `json:"of"`
	Selector string   `json:"selector"`
	Share    *float64 `json:"share"` // null: unknown
}

type acceptance struct {
	Version int64         `json:"version"`
	Pause   time.Duration `json:"-"`
	Seconds float64       `json:"in_use_in_seconds"`
}

func newQueueList(version int64, queues []txn.Queue, selector string) queueList {
	l := queueList{Version: version, Queues: queues, Selector: selector, Listed: make([]queueJSON, len(queues))}
	for i, q := range queues {
		l.Listed[i] = queueJSON{q.Broker, q.ID}
	}

	return l
}

// selectorChanged reports whether the selector of ordered messages has changed.
func (c *queueChange) selectorChanged() bool {
	return c.After.Selector != "" && c.Before.Selector != "" && c.After.Selector != c.Before.Selector
}

func (c *routeAcceptCommand) accept(
	ctx context.Context,
	out output,
	store *accepted.Lists,
	destinations map[string]txn.Destination,
	queues []txn.Queue,
	selector string,
) error {
	lists, err := store.AcceptedQueues(ctx, []string{c.Topic})
	if err != nil {
		return err
	}
	before := lists[c.Topic]

	shown := queueChange{
		Topic:  c.Topic,
		Before: newQueueList(before.Version, before.Queues, before.Selector),
		After:  newQueueList(0, queues, selector),
		Used:   len(destinations) > 0,
		Moves:  []keyMoves{},
	}
	shown.HasChanged = !slices.Equal(before.Queues, queues) || shown.selectorChanged()
	if shown.HasChanged && !shown.selectorChanged() {
		shown.Moves = estimateMoves(destinations, before.Queues, queues)
	}

	if !out.json {
		shown.print(out.stdout)
	}

	if shown.HasChanged && !c.DryRun {
		stored, err := store.Accept(ctx, c.Topic, queues, selector, before.Version, *c.Pause)
		if errors.Is(err, accepted.ErrOtherVersion) {
			return fmt.Errorf("%w: run the command again to see the current state", err)
		}
		if err != nil {
			return err
		}
		shown.Accepted = &acceptance{Version: stored.Version, Pause: stored.Pause, Seconds: stored.Pause.Seconds()}
	}

	if out.json {
		return writeJSON(out.stdout, shown)
	}
	shown.printAccepted(out.stdout)
	return nil
}

func (c *queueChange) print(w io.Writer) {
	fmt.Fprintf(w, "topic   %s\nbefore  %s (version %d)\nafter   %s\n",
		c.Topic, routing.Describe(c.Before.Queues), c.Before.Version, routing.Describe(c.After.Queues))
	if !c.Used {
		fmt.Fprintln(w, "the accepted queues are stored but not used, because no selector of the topic has "+
			"on_change: refuse")
	}

	switch {
	case c.selectorChanged():
		fmt.Fprintf(w, "selector of ordered messages\n  before  %s\n  after   %s\n",
			c.Before.Selector, c.After.Selector)
		fmt.Fprintln(w, "moves   an unknown share of the keys of ordered messages, because the selector has changed")
	case !c.HasChanged:
		fmt.Fprintln(w, "nothing changes")
	}

	for _, m := range c.Moves {
		if m.Share != nil {
			percent := *m.Share * 100
			fmt.Fprintf(w, "moves   %.1f %% of keys, of %s (%s, %d made-up keys)\n",
				percent, m.Of, m.Selector, sampleKeyCount)
		} else {
			fmt.Fprintf(w, "moves   an unknown share of the keys of %s, because %s does not choose by the key alone\n",
				m.Of, m.Selector)
		}
	}
}

func (c *queueChange) printAccepted(w io.Writer) {
	switch t := c.Accepted; {
	case t == nil:
	case t.Pause > 0 && c.selectorChanged():
		fmt.Fprintf(w, "accepted as version %d; in use in %s, ordered messages of the topic are refused until then\n",
			t.Version, t.Pause.Round(time.Second))
	case t.Pause > 0:
		fmt.Fprintf(w, "accepted as version %d; in use in %s, keys that move are refused until then\n",
			t.Version, t.Pause.Round(time.Second))
	default:
		fmt.Fprintf(w, "accepted as version %d\n", t.Version)
	}
}

// sampleKeyCount is the number of made-up shard keys from which estimateMoves
// estimates the share that changes its queue.
const sampleKeyCount = 10_000

func estimateMoves(destinations map[string]txn.Destination, before, after []txn.Queue) []keyMoves {
	all := []keyMoves{}
	if len(before) == 0 {
		return all
	}

	keys := make([]string, sampleKeyCount)
	for i := range keys {
		keys[i] = strconv.Itoa(i) // a number suits each key_type
	}

	for _, name := range slices.Sorted(maps.Keys(destinations)) {
		s := destinations[name].Selector
		m := keyMoves{Of: name, Selector: s.Name()}
		if share, ok := routing.Moved(s, before, after, keys); ok {
			m.Share = &share
		}
		all = append(all, m)
	}

	return all
}

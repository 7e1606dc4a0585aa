package rocketmq

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Routes knows the queues of topics.
type Routes struct {
	*cluster

	mu     sync.RWMutex
	queues map[string]queueList // by topic
}

// queueList has the lists of queues that are computed once from a route.
type queueList struct {
	route   *remoting.Route
	list    []txn.Queue
	java    txn.JavaQueues
	javaErr error
}

// Queues returns the topic's queues that producers can write to and consumers
// can read, sorted, as the name servers last reported them. The caller must not
// change the list. As long as the queues stay the same, it is the same slice.
// The error is a *txn.SendError, with txn.ReasonNoQueue if it is certain that
// there is no queue.
func (r *Routes) Queues(ctx context.Context, topic string) ([]txn.Queue, error) {
	known, err := r.loadQueues(ctx, topic)
	if err != nil {
		return nil, err
	}
	if len(known.list) == 0 {
		return nil, NoQueueError(nil, "topic %s has no queue that can be written and is read by consumers", topic)
	}

	return known.list, nil
}

// JavaQueues returns the list from which producers in Java choose; see
// routing.Broker. The caller must not change it.
func (r *Routes) JavaQueues(ctx context.Context, topic string) (txn.JavaQueues, error) {
	known, err := r.loadQueues(ctx, topic)
	if err != nil {
		return txn.JavaQueues{}, err
	}
	return known.java, known.javaErr
}

func (r *Routes) loadQueues(ctx context.Context, topic string) (queueList, error) {
	route, err := r.remote.Route(ctx, topic)
	if err != nil {
		return queueList{}, r.topicError(topic, err)
	}
	if route.Static {
		return queueList{}, SettingsError(nil,
			"topic %s is a static topic (mqadmin updateStaticTopic), whose queue ids no selector supports; "+
				"create another topic with txsvc topics create", topic)
	}

	r.mu.RLock()
	known := r.queues[topic]
	r.mu.RUnlock()
	if known.route != route {
		known = r.updateQueues(topic, route)
	}

	return known, nil
}

// topicError is like routeError, but says that a topic does not exist only
// while all brokers answer. Name servers forget the topics of a broker that is
// down.
func (r *Routes) topicError(topic string, err error) *txn.SendError {
	if !remoting.IsCode(err, remoting.CodeTopicNotExist) {
		return routeError(topic, err)
	}

	brokers := r.remote.Status().Brokers
	if len(brokers) == 0 {
		return NoQueueError(err, textNoBroker, topic)
	}

	for _, broker := range brokers {
		if !broker.Ready() {
			return NoQueueError(err, "%s", txn.UnknownTopicReason(topic, broker.Name))
		}
	}

	return routeError(topic, err)
}

func (r *Routes) updateQueues(topic string, route *remoting.Route) queueList {
	list := usableQueues(route)

	r.mu.Lock()
	defer r.mu.Unlock()

	if before := r.queues[topic].list; slices.Equal(before, list) {
		list = before
	}

	java, javaErr := javaQueues(route)
	if before := r.queues[topic].java.Queues; slices.Equal(before, java.Queues) {
		java.Queues = before
	}

	r.queues[topic] = queueList{route: route, list: list, java: java, javaErr: javaErr}
	return r.queues[topic]
}

// javaQueues does the same as MQClientInstance.topicRouteData2TopicPublishInfo.
// For an order topic, the list comes only from its orderTopicConf, with the
// same order and numbers, whether or not the brokers are there. For other
// topics, it has all queues that can be written.
func javaQueues(route *remoting.Route) (txn.JavaQueues, error) {
	java := txn.JavaQueues{Order: route.Order}
	switch {
	case route.Order != "":
		for part := range strings.SplitSeq(strings.TrimRight(route.Order, ";"), ";") {
			items := strings.Split(part, ":")
			n, err := strconv.Atoi(items[min(1, len(items)-1)])
			if len(items) < 2 || err != nil {
				return java, SettingsError(err,
					"topic %s has an order configuration that no Java client can read either; "+
						"the format is broker-a:4;broker-b:4", route.Topic)
			}
			java.Queues = AppendQueues(java.Queues, items[0], n)
		}
	default:
		for _, q := range route.Queues {
			java.Queues = AppendQueues(java.Queues, q.Broker, q.Writable())
		}
		slices.SortFunc(java.Queues, txn.Queue.Compare)
	}

	if len(java.Queues) == 0 {
		return java, NoQueueError(nil, "topic %s has no queue that producers in Java would choose", route.Topic)
	}
	return java, nil
}

// TopicType implements routing.Broker. Brokers ignore a topic's type.
func (*Routes) TopicType(string) txn.TopicType { return "" }

// AppendQueues appends the first n queues of a broker.
func AppendQueues(list []txn.Queue, broker string, n int) []txn.Queue {
	for id := range n {
		list = append(list, txn.Queue{Broker: broker, ID: id})
	}
	return list
}

func usableQueues(route *remoting.Route) []txn.Queue {
	var list []txn.Queue
	for _, q := range route.Queues {
		list = AppendQueues(list, q.Broker, q.Usable())
	}
	slices.SortFunc(list, txn.Queue.Compare)

	return list
}

// Topic returns what the name servers last reported about the topic's brokers.
// Errors are those of Queues.
func (r *Routes) Topic(ctx context.Context, topic string) (txn.TopicLayout, error) {
	route, err := r.remote.Route(ctx, topic)
	if err != nil {
		return txn.TopicLayout{}, r.topicError(topic, err)
	}

	layout := txn.TopicLayout{Absent: route.Absent}
	for _, q := range route.Queues {
		layout.Brokers = append(layout.Brokers, txn.BrokerLayout{
			Broker:   q.Broker,
			Read:     q.Read,
			Write:    q.Write,
			Writable: q.Writable(),
			Readable: q.Readable(),
		})
	}

	return layout, nil
}

// Refresh asks a name server for the topic's current route.
func (r *Routes) Refresh(ctx context.Context, topic string) error {
	if _, err := r.remote.RefreshRoute(ctx, topic); err != nil {
		return r.topicError(topic, err)
	}
	return nil
}

// Readable reports whether consumers read the queue, according to the cached
// route; see txn.QueueWatch.
func (r *Routes) Readable(topic string, q txn.Queue) bool {
	share, ok := shareOf(r.remote.KnownRoute(topic), q.Broker)
	return ok && q.ID < share.Readable()
}

// Unread reports whether the cached route lists the queue's broker, and shows
// that consumers do not read the queue; see delivery.Router.
func (r *Routes) Unread(topic string, q txn.Queue) bool {
	share, ok := shareOf(r.remote.KnownRoute(topic), q.Broker)
	return ok && q.ID >= share.Readable()
}

func shareOf(route *remoting.Route, broker string) (remoting.QueueData, bool) {
	if route == nil {
		return remoting.QueueData{}, false
	}

	i := slices.IndexFunc(route.Queues, func(share remoting.QueueData) bool { return share.Broker == broker })
	if i < 0 {
		return remoting.QueueData{}, false
	}
	return route.Queues[i], true
}

// Removed reports whether the queue is gone for good: its broker is there, and
// consumers cannot read the queue. It asks a name server, unless one has
// answered recently; without an answer, the last one counts. The broker then
// has to confirm, because name servers may not list a queue for some time. An
// error means that nothing is certain: the topic or its broker is missing, or
// the topic must not be read at the moment.
func (r *Routes) Removed(ctx context.Context, topic string, q txn.Queue) (bool, error) {
	route, err := r.recentRoute(ctx, topic)
	if err != nil {
		return false, r.topicError(topic, err)
	}

	if share, ok := shareOf(route, q.Broker); ok {
		switch {
		case share.Readable() < share.Read:
			return false, SettingsError(nil, "consumers must not read topic %s on broker %s now", topic, q.Broker)
		case q.ID < share.Read:
			return false, nil
		}
		return r.brokerLacksQueue(ctx, topic, q)
	}

	ctx, cancel := context.WithTimeout(ctx, r.timing.RefreshTimeout)
	defer cancel()

	masters, err := r.remote.Masters(ctx)
	if err != nil {
		return false, QueryError(err, "asking for the brokers")
	}
	if !slices.Contains(masters, q.Broker) {
		err := errors.New("name servers do not list the broker " + q.Broker)
		return false, QueryError(err, "asking for the brokers")
	}

	return r.brokerLacksQueue(ctx, topic, q)
}

// brokerLacksQueue asks the broker whether the queue is missing. Brokers older than
// RocketMQ 5 cannot answer this, so for them the name servers' answer counts.
func (r *Routes) brokerLacksQueue(ctx context.Context, topic string, q txn.Queue) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.RefreshTimeout)
	defer cancel()

	share, err := r.remote.Admin().TopicConfig(ctx, q.Broker, topic)
	switch {
	case remoting.IsCode(err, remoting.CodeTopicNotExist), remoting.IsCode(err, remoting.CodeNotSupported):
		return true, nil
	case err != nil:
		return false, QueryError(err, "asking the broker whether it has the queue")
	}

	return q.ID >= share.Read, nil
}

// recentRoute returns a recent route. If no name server answers, it returns the last
// known one.
func (r *Routes) recentRoute(ctx context.Context, topic string) (*remoting.Route, error) {
	known := r.remote.KnownRoute(topic)
	if known != nil && (time.Since(known.Fetched) < r.timing.RefreshAfter || r.remote.Status().NameserverErr != nil) {
		return known, nil
	}

	ctx, cancel := context.WithTimeout(ctx, r.timing.RefreshTimeout)
	defer cancel()

	route, err := r.remote.RefreshRoute(ctx, topic)
	if err != nil && known != nil && !remoting.IsCode(err, remoting.CodeTopicNotExist) {
		return known, nil
	}

	return route, err
}

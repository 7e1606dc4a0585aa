package remoting

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// vanishedGracePeriod is how long the client still believes in the queues of a
// connected broker after name servers stop listing both the broker and its
// topic. A name server that has just started knows only the brokers that have
// registered since. Brokers register every 30 s, and at least every 60 s.
const vanishedGracePeriod = 2 * time.Minute

// topicShare identifies the queues of one topic on one broker.
type topicShare struct{ topic, broker string }

// askRoute asks the name servers for a route, and adds queues that a name
// server cannot know yet because it has just started.
//
// A broker registers with all its topics. So if the name server lists the
// broker but not its queues, the topic was deleted there. If it does not list
// the broker, there are two possibilities: the broker is gone, and then it is
// not connected, or it has not registered yet.
func (c *Client) askRoute(ctx context.Context, topic string) (Route, error) {
	route, err := c.nameservers.fetchRoute(ctx, topic)
	known := c.KnownRoute(topic)

	failed := err != nil && !IsCode(err, CodeTopicNotExist)
	complete := known != nil && err == nil && !slices.ContainsFunc(missingQueues(known, &route), c.isConnectedTo)
	if known == nil || failed || complete {
		c.markListed(topic, &route)
		return route, err
	}

	masters, mastersErr := c.nameservers.fetchMasters(ctx)
	if mastersErr != nil {
		return Route{}, mastersErr
	}

	// Ask again, because a broker may have registered between the two answers.
	route, err = c.nameservers.fetchRoute(ctx, topic)
	if err != nil && !IsCode(err, CodeTopicNotExist) {
		return Route{}, err
	}
	c.markListed(topic, &route)

	kept := c.keepVanished(topic, missingQueues(known, &route), masters)
	if err != nil && len(kept) == 0 {
		return Route{}, err
	}

	if err != nil {
		route.Order = known.Order
		route.Static = known.Static
	}
	route.Topic = topic
	route.Fetched = time.Now()
	route.Queues = append(route.Queues, kept...)
	slices.SortFunc(route.Queues, func(a, b QueueData) int { return cmp.Compare(a.Broker, b.Broker) })

	return route, nil
}

// missingQueues returns the queues of known whose brokers are not in the new route.
func missingQueues(known, route *Route) []QueueData {
	var list []QueueData
	for _, q := range known.Queues {
		if !slices.ContainsFunc(route.Queues, func(other QueueData) bool { return other.Broker == q.Broker }) {
			list = append(list, q)
		}
	}

	return list
}

// keepVanished returns the queues that name servers have stopped listing, but
// that the client still uses.
func (c *Client) keepVanished(topic string, vanished []QueueData, masters []Master) []QueueData {
	var kept []QueueData
	for _, q := range vanished {
		listed := slices.ContainsFunc(masters, func(m Master) bool { return m.Name == q.Broker })
		if !listed && c.isConnectedTo(q) && c.vanishedFor(topicShare{topic, q.Broker}) < vanishedGracePeriod {
			kept = append(kept, q)
		}
	}

	return kept
}

func (c *Client) isConnectedTo(q QueueData) bool {
	l := (*c.links.Load())[q.Broker]
	return l != nil && l.current.Load() != nil
}

// vanishedFor returns for how long the name servers have not listed a broker's
// share of a topic.
func (c *Client) vanishedFor(s topicShare) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	since, ok := c.vanished[s]
	if !ok {
		since = time.Now()
		c.vanished[s] = since
	}

	return time.Since(since)
}

// markListed resets vanishedFor for every broker that the route lists.
func (c *Client) markListed(topic string, route *Route) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, q := range route.Queues {
		delete(c.vanished, topicShare{topic, q.Broker})
	}
}

// expireVanished makes keepVanished return nothing for the topic, until the
// name servers list its queues again.
func (c *Client) expireVanished(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if route := c.KnownRoute(topic); route != nil {
		for _, q := range route.Queues {
			c.vanished[topicShare{topic, q.Broker}] = time.Time{}
		}
	}
}

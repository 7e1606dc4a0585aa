package rocketmq

import (
	"slices"
	"sync"
)

// topicHosts remembers the brokers that have had one of the client's topics. A
// route alone does not tell, because name servers drop a broker that is down.
type topicHosts struct {
	mu      sync.Mutex
	brokers []string
}

// ForeignBrokers returns the masters on which no call has seen one of the
// topics of Follow. They belong to other users of the name servers. While no
// broker has had a topic, any of them may be ours, so the result is empty.
func (c *Client) ForeignBrokers() []string {
	// Read the brokers first, so that the routes are at least as new.
	brokers := c.Brokers()

	c.rights.mu.Lock()
	topics := c.rights.topics
	c.rights.mu.Unlock()

	c.hosts.mu.Lock()
	defer c.hosts.mu.Unlock()

	own := c.hosts.brokers
	for _, topic := range topics {
		route := c.remote.KnownRoute(topic)
		if route == nil {
			continue
		}

		own = append(own, route.Absent...)
		for _, share := range route.Queues {
			if !slices.Contains(own, share.Broker) {
				own = append(own, share.Broker)
			}
		}
	}
	if len(own) == 0 {
		return nil
	}

	slices.Sort(own)
	c.hosts.brokers = slices.Compact(own)

	return slices.DeleteFunc(brokers, func(name string) bool { return slices.Contains(c.hosts.brokers, name) })
}

// areForeign reports whether there are brokers, and all of them are foreign.
func (c *Client) areForeign(brokers []string) bool {
	if len(brokers) == 0 {
		return false
	}

	foreign := c.ForeignBrokers()
	return !slices.ContainsFunc(brokers, func(name string) bool { return !slices.Contains(foreign, name) })
}

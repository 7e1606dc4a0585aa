package remoting

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Intervals for refreshing the brokers and routes from the name servers.
const (
	// After no name server has answered, and before a silent one is asked again.
	discoveryRetryInterval    = time.Second
	disagreementRetryInterval = 2 * time.Second        // while the name servers know different brokers
	minRefreshGap             = 100 * time.Millisecond // between two refreshes that callers ask for
	forgetBrokerAfter         = 10 * time.Minute
)

// Name servers answer for one topic at a time. Beyond fewRoutes topics, refreshes
// come ten times as often, and each asks for the oldest of routeShares shares. So the
// calls do not come in bursts, and routes get no older than those of Java's client.
// After a broker has come or gone, all routes follow within about one RefreshInterval,
// as with few topics.
const (
	refreshesPerInterval = 10
	fewRoutes            = 100
	routeShares          = 25
	maxConcurrentRoutes  = 8
)

// refreshSoon triggers a refresh of brokers and routes, and does not wait for it.
func (c *Client) refreshSoon() {
	pause.Wake(c.refresh)
}

// refreshLoop refreshes the list of brokers, and the routes of all topics that
// a caller has ever asked for. It calls refreshed after each round, and when it
// ends.
func (c *Client) refreshLoop(refreshed func()) {
	defer refreshed()

	pause.Loop(c.ctx, c.refresh, func(ctx context.Context) time.Duration {
		wait := c.refreshPause()
		if err := c.refreshAll(); err != nil {
			wait = min(wait, discoveryRetryInterval)
			c.log.DebugContext(ctx, "failed to refresh brokers and routes; retrying", "error", err)
		} else if len(c.nameservers.disagreement()) > 0 {
			// Probably a name server has just started, and is learning the
			// brokers now.
			wait = min(wait, disagreementRetryInterval)
		}

		refreshed()
		pause.For(ctx, minRefreshGap)
		return wait
	})
}

// refreshPause returns the usual time between two refreshes, with jitter.
func (c *Client) refreshPause() time.Duration {
	interval := c.cfg.RefreshInterval
	if len(c.knownRoutes()) > fewRoutes {
		interval /= refreshesPerInterval
	}

	return interval*9/10 + rand.N(interval/5+1)
}

// reviveLoop asks silent name servers whether they are back. If one answers, it
// triggers a refresh, because that server may know more than the others.
func (c *Client) reviveLoop() {
	pause.Later(c.ctx, discoveryRetryInterval, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, c.cfg.ReplyTimeout)
		defer cancel()
		if c.nameservers.revive(ctx) {
			c.refreshSoon()
		}
	})
}

func (c *Client) refreshAll() error {
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.ReplyTimeout)
	defer cancel()

	masters, err := c.nameservers.fetchMasters(ctx)
	if err == nil && c.missesBroker(masters) && c.nameservers.renewAll(ctx) {
		masters, err = c.nameservers.fetchMasters(ctx)
	}
	if err != nil {
		return err
	}

	c.syncLinks(masters)

	names := make([]string, len(masters))
	for i, m := range masters {
		names[i] = m.Name + " " + m.Addr
	}
	slices.Sort(names)

	if !slices.Equal(names, c.masters) {
		c.masters = names
		c.mastersChangedAt = time.Now()
	}

	return c.fetchRoutes(c.dueRoutes())
}

func (c *Client) knownRoutes() (routes []*Route) {
	for _, value := range c.routes.Range {
		route, _ := value.(*Route)
		routes = append(routes, route)
	}

	return routes
}

// routesByAge returns the routes in memory, the oldest first.
func (c *Client) routesByAge() []*Route {
	routes := c.knownRoutes()
	slices.SortFunc(routes, func(a, b *Route) int { return a.Fetched.Compare(b.Fetched) })

	return routes
}

// dueRoutes returns the topics whose routes have to be refreshed now.
func (c *Client) dueRoutes() []string {
	routes := c.routesByAge()

	var due []string
	wantsAll := len(routes) <= fewRoutes
	for i, route := range routes {
		_, wasRefused := c.refused.LoadAndDelete(route.Topic)
		isInShare := routeShares*i < len(routes) && time.Since(route.Fetched) > c.cfg.RefreshInterval/2
		isOutdated := refreshesPerInterval*i < len(routes) && route.Fetched.Before(c.mastersChangedAt)

		if wantsAll || wasRefused || isInShare || isOutdated {
			due = append(due, route.Topic)
		}
	}

	return due
}

// fetchRoutes stops at the first error. A missing topic is none.
func (c *Client) fetchRoutes(topics []string) error {
	fetches, ctx := errgroup.WithContext(c.ctx)
	fetches.SetLimit(maxConcurrentRoutes)

	for _, topic := range topics {
		fetches.Go(func() error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if _, err := c.fetchRoute(topic); !IsCode(err, CodeTopicNotExist) {
				return err
			}
			return nil
		})
	}

	return fetches.Wait()
}

// missesBroker reports whether the list of masters is empty, or lacks a broker
// that the client knows.
func (c *Client) missesBroker(masters []Master) bool {
	for name := range *c.links.Load() {
		if !slices.ContainsFunc(masters, func(m Master) bool { return m.Name == name }) {
			return true
		}
	}
	return len(masters) == 0
}

// Route returns the queues of a topic and their brokers. The client keeps
// routes in memory and refreshes them in the background. Only the first call
// for a topic asks the name servers. If no name server knows the topic, the
// error is a BrokerError with CodeTopicNotExist. All callers share the result,
// so they must not change it.
func (c *Client) Route(ctx context.Context, topic string) (*Route, error) {
	if r := c.KnownRoute(topic); r != nil {
		return r, nil
	}
	return c.RefreshRoute(ctx, topic)
}

// KnownRoute returns the route from memory, or nil.
func (c *Client) KnownRoute(topic string) *Route {
	value, _ := c.routes.Load(topic)
	route, _ := value.(*Route)

	return route
}

// Masters asks the name servers for the names of all brokers that have a master.
func (c *Client) Masters(ctx context.Context) ([]string, error) {
	masters, err := c.nameservers.fetchMasters(ctx)
	if err != nil {
		return nil, err
	}

	names := make([]string, len(masters))
	for i, m := range masters {
		names[i] = m.Name
	}

	return names, nil
}

// RefreshRoute asks the name servers for the route, even if it is in memory.
func (c *Client) RefreshRoute(ctx context.Context, topic string) (*Route, error) {
	route, err := c.fetching.Do(ctx, topic, func(context.Context) (*Route, error) { return c.fetchRoute(topic) })
	if err != nil && errors.Is(err, ctx.Err()) {
		return nil, notSent("route", "name servers", context.Cause(ctx))
	}

	return route, err
}

// refreshIfStale is called when a broker refuses a topic or queue that it should
// have. It triggers a refresh of the route. If the broker does not know the
// topic, that refresh also drops cached queues that the name servers no longer
// list.
func (c *Client) refreshIfStale(topic string, err error) {
	switch {
	case IsCode(err, CodeTopicNotExist):
		c.expireVanished(topic)
	case IsCode(err, CodeNoPermission), IsCode(err, CodeInvalidParameter), IsCode(err, CodeNotLeader):
	default:
		return
	}

	c.refused.Store(topic, true)
	c.refreshSoon()
}

// fetchRoute asks the name servers for a route and stores it.
func (c *Client) fetchRoute(topic string) (*Route, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.ReplyTimeout)
	defer cancel()

	route, err := c.askRoute(ctx, topic)
	if IsCode(err, CodeTopicNotExist) {
		c.forgetRoute(topic)
	}
	if err != nil {
		return nil, err
	}

	for _, q := range route.Queues {
		c.ensureLink(Master{Name: q.Broker, Addr: q.Addr, Others: q.Others})
	}

	c.routes.Store(topic, &route)

	return &route, nil
}

func (c *Client) forgetRoute(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	maps.DeleteFunc(c.vanished, func(s topicShare, _ time.Time) bool { return s.topic == topic })
	c.routes.Delete(topic)
}

// syncLinks connects to new masters. It drops a master that is disconnected and
// has not been listed for forgetBrokerAfter. Missing from one list is not enough,
// because a name server that has just started lists no brokers.
func (c *Client) syncLinks(masters []Master) {
	for _, m := range masters {
		c.ensureLink(m)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	for name, l := range *c.links.Load() {
		if l.unlistedFor() > forgetBrokerAfter && l.current.Load() == nil {
			c.replaceLink(name, nil)
		}
	}
}

// ensureLink makes sure that there is a link to the master, with the right
// address. If the name servers give several addresses, the master has moved and
// not all of them know it yet. A link that is connected to one of these
// addresses then stays; any other link is replaced by one to a different
// address.
func (c *Client) ensureLink(m Master) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if l := (*c.links.Load())[m.Name]; l != nil {
		elsewhere := slices.DeleteFunc(append([]string{m.Addr}, m.Others...),
			func(addr string) bool { return addr == l.addr })
		listed := len(elsewhere) <= len(m.Others) // the link's address is among those of the master
		if len(elsewhere) == 0 || listed && l.current.Load() != nil {
			l.markListed()
			return
		}
		m.Addr = elsewhere[0]
	}

	if c.closed {
		return
	}

	ctx, cancel := context.WithCancel(c.ctx)
	l := &link{
		name:             m.Name,
		addr:             m.Addr,
		opts:             c.opts,
		heartbeat:        c.heartbeat,
		interval:         c.cfg.HeartbeatInterval,
		heartbeatTimeout: min(c.cfg.HeartbeatInterval, c.cfg.ReplyTimeout),
		log:              c.log,
		cancel:           cancel,
		done:             make(chan struct{}),
		tried:            make(chan struct{}),
		listedAt:         time.Now(),
	}

	c.replaceLink(m.Name, l)
	go l.run(ctx)
}

// replaceLink replaces or removes a link, and stops the old one in the
// background. The caller holds mu.
func (c *Client) replaceLink(name string, l *link) {
	links := maps.Clone(*c.links.Load())
	if old := links[name]; old != nil {
		c.loops.Go(old.stop)
	}

	delete(links, name)
	if l != nil {
		links[name] = l
	}
	c.links.Store(&links)
}

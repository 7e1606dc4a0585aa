package remoting

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// Bits of a queue's or topic's permission (PermName of RocketMQ).
const (
	PermWrite = 1 << 1
	PermRead  = 1 << 2
)

// masterID is the broker id of a master in a broker's address list.
const masterID = "0"

// Route is where a topic's queues are.
type Route struct {
	Topic  string
	Queues []QueueData // sorted by broker; without brokers that have no master
	Absent []string    // brokers of the topic that have only slaves, sorted
	// Order lists the queues of an order topic (orderTopicConf), such as
	// "broker-a:4;broker-b:4". It is empty for other topics.
	Order   string
	Static  bool      // a static topic, whose queue numbers are mapped to queues of brokers
	Fetched time.Time // when the name servers answered
}

// QueueData is the share of a topic that one broker has. Producers can write to
// the queues 0 to Write-1, and consumers can read 0 to Read-1, if Perm allows
// it.
type QueueData struct {
	Broker string
	Addr   string // of the broker's master
	Read   int
	Write  int
	Perm   int

	Others []string // other addresses of the master, if the name servers disagree
}

// Writable returns the number of queues that producers can write to.
func (q QueueData) Writable() int {
	if q.Perm&PermWrite == 0 {
		return 0
	}
	return q.Write
}

// Readable returns the number of queues that consumers can read.
func (q QueueData) Readable() int {
	if q.Perm&PermRead == 0 {
		return 0
	}
	return q.Read
}

// Usable returns the number of queues that producers can write to and consumers
// can read.
func (q QueueData) Usable() int { return min(q.Writable(), q.Readable()) }

// Master is a broker that accepts messages.
type Master struct {
	Cluster, Name, Addr string

	Others []string // other addresses of the master, if the name servers disagree
}

// routeJSON is TopicRouteData of RocketMQ.
type routeJSON struct {
	BrokerDatas []brokerJSON `json:"brokerDatas"`
	QueueDatas  []struct {
		BrokerName     string `json:"brokerName"`
		ReadQueueNums  int    `json:"readQueueNums"`
		WriteQueueNums int    `json:"writeQueueNums"`
		Perm           int    `json:"perm"`
	} `json:"queueDatas"`
	OrderTopicConf string                     `json:"orderTopicConf"`
	QueueMapping   map[string]json.RawMessage `json:"topicQueueMappingByBroker"`
}

type brokerJSON struct {
	Cluster     string            `json:"cluster"`
	BrokerName  string            `json:"brokerName"`
	BrokerAddrs map[string]string `json:"brokerAddrs"`
}

func decodeRoute(topic string, body []byte) (Route, error) {
	var data routeJSON
	if err := unmarshalLoose(body, &data); err != nil {
		return Route{}, err
	}

	masters := make(map[string]string, len(data.BrokerDatas))
	for _, b := range data.BrokerDatas {
		masters[b.BrokerName] = b.BrokerAddrs[masterID]
	}

	route := Route{Topic: topic, Order: data.OrderTopicConf, Static: len(data.QueueMapping) > 0, Fetched: time.Now()}
	for _, q := range data.QueueDatas {
		addr := masters[q.BrokerName]
		if addr == "" {
			route.Absent = append(route.Absent, q.BrokerName)
			continue
		}
		route.Queues = append(route.Queues, QueueData{
			Broker: q.BrokerName,
			Addr:   addr,
			Read:   q.ReadQueueNums,
			Write:  q.WriteQueueNums,
			Perm:   q.Perm,
		})
	}

	slices.Sort(route.Absent)
	slices.SortFunc(route.Queues, func(a, b QueueData) int { return cmp.Compare(a.Broker, b.Broker) })

	return route, nil
}

// routeDecoder remembers the last answer. An answer does not name its topic, so the
// topics with the same brokers and queues get the same bytes. The zero value is ready,
// and it is safe for concurrent use.
type routeDecoder struct{ last atomic.Pointer[decodedRoute] }

type decodedRoute struct {
	body  string
	route Route
}

// decode is like decodeRoute.
func (d *routeDecoder) decode(topic string, body []byte) (Route, error) {
	last := d.last.Load()
	if last == nil || last.body != string(body) {
		route, err := decodeRoute(topic, body)
		if err != nil {
			return Route{}, err
		}

		last = &decodedRoute{body: string(body), route: route}
		d.last.Store(last)
	}

	route := last.route
	route.Topic = topic
	route.Fetched = time.Now()
	route.Queues = slices.Clone(route.Queues)
	route.Absent = slices.Clone(route.Absent)

	return route, nil
}

// decodeMasters reads ClusterInfo of RocketMQ.
func decodeMasters(body []byte) ([]Master, error) {
	var data struct {
		BrokerAddrTable map[string]brokerJSON `json:"brokerAddrTable"`
	}
	if err := unmarshalLoose(body, &data); err != nil {
		return nil, err
	}

	var masters []Master
	for name, b := range data.BrokerAddrTable {
		if addr := b.BrokerAddrs[masterID]; addr != "" {
			masters = append(masters, Master{Cluster: b.Cluster, Name: name, Addr: addr})
		}
	}

	slices.SortFunc(masters, func(a, b Master) int { return cmp.Compare(a.Name, b.Name) })
	return masters, nil
}

// fetchRoute asks the name servers for a topic (GET_ROUTEINFO_BY_TOPIC), and
// combines their answers.
func (n *nameservers) fetchRoute(ctx context.Context, topic string) (Route, error) {
	answers, err := n.ask(ctx, routeRequest(topic))
	if err != nil {
		return Route{}, err
	}

	routes := make([]Route, len(answers))
	names := make([][]string, len(answers))
	for i, a := range answers {
		routes[i], err = n.decoder.decode(topic, a.body)
		if err != nil {
			return Route{}, err
		}
		for _, q := range routes[i].Queues {
			names[i] = append(names[i], q.Broker)
		}
	}

	n.recordDispute(topic, answers, names)
	return mergeRoutes(routes), nil
}

func routeRequest(topic string) *request {
	return &request{
		op:     "route of topic " + strconv.Quote(topic),
		code:   codeRoute,
		header: fieldList{{fieldTopic, topic}, {"acceptStandardJsonOnly", "true"}},
	}
}

// mergeRoutes combines the routes that several name servers returned. If they differ
// about the queues of one broker, its settings are changing, and only the
// queues on which they agree count. The result does not depend on the order of
// the routes, so that all replicas get the same one.
func mergeRoutes(routes []Route) Route {
	all := routes[0]
	for _, r := range routes[1:] {
		for _, q := range r.Queues {
			i := slices.IndexFunc(all.Queues, func(known QueueData) bool { return known.Broker == q.Broker })
			if i < 0 {
				all.Queues = append(all.Queues, q)
				continue
			}

			known := &all.Queues[i]
			known.Read = min(known.Read, q.Read)
			known.Write = min(known.Write, q.Write)
			known.Perm &= q.Perm
			known.Others = append(known.Others, q.Addr)
		}

		all.Absent = append(all.Absent, r.Absent...)
		all.Order = max(all.Order, r.Order)
		all.Static = all.Static || r.Static
	}

	slices.SortFunc(all.Queues, func(a, b QueueData) int { return cmp.Compare(a.Broker, b.Broker) })
	slices.Sort(all.Absent)
	all.Absent = slices.DeleteFunc(slices.Compact(all.Absent), func(name string) bool {
		return slices.ContainsFunc(all.Queues, func(q QueueData) bool { return q.Broker == name })
	})

	return all
}

// fetchMasters asks the name servers for all brokers (GET_BROKER_CLUSTER_INFO),
// and returns every master that at least one of them knows.
func (n *nameservers) fetchMasters(ctx context.Context) ([]Master, error) {
	answers, err := n.ask(ctx, &request{op: "cluster info", code: codeClusterInfo})
	if err != nil {
		return nil, err
	}

	var all []Master
	names := make([][]string, len(answers))
	for i, a := range answers {
		masters, err := decodeMasters(a.body)
		if err != nil {
			return nil, err
		}

		for _, m := range masters {
			n.stamps.learn(m.Name, Stamp{Cluster: m.Cluster})
			names[i] = append(names[i], m.Name)
			if at := slices.IndexFunc(all, func(known Master) bool { return known.Name == m.Name }); at >= 0 {
				all[at].Others = append(all[at].Others, m.Addr)
			} else {
				all = append(all, m)
			}
		}
	}

	n.recordDispute("", answers, names)
	slices.SortFunc(all, func(a, b Master) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

package wire

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
)

// MessageType is the type of a message. A topic takes one type, or all.
type MessageType int

// The message types, with their numbers in the protocol.
const (
	TypeUnspecified MessageType = 0 // the topic has no type, or the proxy does not know it
	TypeNormal      MessageType = 1 // without a message group: the proxy picks any queue
	TypeFIFO        MessageType = 2 // with a message group, whose hash picks the queue
	TypeDelay       MessageType = 3 // with a time of delivery
	TypeTransaction MessageType = 4 // a half message; a message group picks its queue
)

// Route has a topic's queues.
type Route struct {
	Brokers []Share  // the brokers that have a master, sorted by name
	Absent  []string // the brokers that have only slaves, sorted
	Types   []MessageType

	// IsLocal says that each broker runs its own proxy. Such a proxy lists the queues
	// of all brokers, and stores every message in its own broker.
	IsLocal bool
}

// Share is one broker's part of a topic, in numbers of queues.
type Share struct {
	Broker             string
	Readable, Writable int
}

// Accepts reports whether the topic takes messages of the type.
func (r *Route) Accepts(t MessageType) bool { return slices.Contains(r.Types, t) }

// Place returns where a queue stands among the topic's writable queues, and
// false if the queue is not writable. Like a proxy, Place orders the queues by
// broker name.
func (r *Route) Place(broker string, id int) (place Place, writable bool) {
	for _, s := range r.Brokers {
		if s.Broker == broker && id < s.Writable {
			place.Index = place.Count + id
			writable = true
		}
		place.Count += s.Writable
	}
	return place, writable
}

// With returns the route that the proxy would have if a broker had this share.
// An empty share stands for a broker that is away.
func (r *Route) With(share Share) *Route {
	brokers := slices.DeleteFunc(slices.Clone(r.Brokers), func(s Share) bool { return s.Broker == share.Broker })
	brokers = append(brokers, share)
	slices.SortFunc(brokers, byName)
	return &Route{Brokers: brokers, Types: r.Types}
}

func byName(a, b Share) int { return strings.Compare(a.Broker, b.Broker) }

// Route asks for a topic's queues. If the proxy does not know the topic, Route
// also asks on a new connection. If the topic does not exist, the error is a
// [StatusError] with [CodeTopicNotFound].
func (c *Client) Route(ctx context.Context, topic string) (*Route, error) {
	// The query has the address twice; see isLocal.
	request := record{}.part(1, resource(c.namespace, topic)).part(2, slices.Concat(c.endpoints, c.endpoints))
	route, err := readRoute(c.call(ctx, methodRoute, request))
	if status, ok := errors.AsType[*StatusError](err); !ok || status.Code != CodeTopicNotFound {
		return route, err
	}

	renewed := c.renew(func(next Conn) bool {
		ctx, cancel := context.WithTimeout(ctx, renewTimeout)
		defer cancel()

		route, _ = readRoute(next.Call(ctx, methodRoute, request))
		return route != nil
	})
	if !renewed {
		return nil, err
	}

	return route, nil
}

// readRoute decodes the result of a route query.
func readRoute(answer []byte, err error) (*Route, error) {
	if err != nil {
		return nil, err
	}

	shares := make(map[string]*Share)
	endpoints := make(map[string][]byte)
	route := new(Route)
	var status error
	err = readFields(answer, func(field uint64, bytes []byte, _ int64) (err error) {
		switch field {
		case 1:
			status = readStatus(bytes)
		case 2:
			return route.addQueue(shares, endpoints, bytes)
		}
		return nil
	})
	if err != nil || status != nil {
		return nil, firstError(err, status)
	}

	for _, s := range shares {
		route.Brokers = append(route.Brokers, *s)
	}
	slices.SortFunc(route.Brokers, byName)
	route.IsLocal = isLocal(endpoints)

	slices.Sort(route.Absent)
	route.Absent = slices.DeleteFunc(slices.Compact(route.Absent), func(broker string) bool {
		return shares[broker] != nil
	})

	return route, nil
}

// isLocal reports whether the endpoints of the masters come from a proxy in Local
// mode. In Cluster mode, a proxy repeats both addresses of the query for each broker
// (ClusterTopicRouteService). In Local mode, it names each broker's own host, which
// may be the same for all. One host name for all is taken for a provider's endpoint.
func isLocal(byBroker map[string][]byte) bool {
	var last string
	for _, endpoints := range byBroker {
		var hosts []string
		err := readFields(endpoints, func(field uint64, bytes []byte, _ int64) error {
			if field != 2 {
				return nil
			}
			hosts = append(hosts, "")
			return readTexts(bytes, map[uint64]*string{1: &hosts[len(hosts)-1]})
		})
		if err != nil || len(hosts) != 1 {
			return false
		}

		isMachine := net.ParseIP(hosts[0]) != nil || strings.HasSuffix(hosts[0], "localhost")
		if isMachine || last != "" && hosts[0] != last {
			return true
		}
		last = hosts[0]
	}

	return false
}

func firstError(all ...error) error {
	for _, err := range all {
		if err != nil {
			return err
		}
	}
	return nil
}

// Permissions of a queue.
const (
	permissionRead      = 2
	permissionWrite     = 3
	permissionReadWrite = 4
)

// masterID is the id of the master in its broker group.
const masterID = 0

// addQueue decodes a MessageQueue, and counts it in its broker's Share. It
// ignores the queue's id, because a proxy numbers queues by their permission. A
// proxy lists each queue once for every member of a broker group, and sends
// only to the master (RouteActivity, MessageQueueSelector). So a slave's queue
// only adds the broker's name to Absent.
func (r *Route) addQueue(shares map[string]*Share, endpoints map[string][]byte, message []byte) error {
	var permission, member int64
	var broker string
	var addresses []byte
	err := readFields(message, func(field uint64, bytes []byte, number int64) error {
		switch field {
		case 3:
			permission = number
		case 4:
			return readFields(bytes, func(field uint64, bytes []byte, number int64) error {
				switch field {
				case 1:
					broker = string(bytes)
				case 2:
					member = number
				case 3:
					addresses = bytes
				}
				return nil
			})
		case 5:
			return r.addTypes(bytes, number)
		}
		return nil
	})
	if err != nil {
		return err
	}

	if member != masterID {
		r.Absent = append(r.Absent, broker)
		return nil
	}

	s := shares[broker]
	if s == nil {
		s = &Share{Broker: broker}
		shares[broker] = s
		endpoints[broker] = addresses
	}

	if permission == permissionRead || permission == permissionReadWrite {
		s.Readable++
	}
	if permission == permissionWrite || permission == permissionReadWrite {
		s.Writable++
	}

	return nil
}

// addTypes reads accept_message_types: packed into bytes, or one number.
func (r *Route) addTypes(packed []byte, number int64) error {
	numbers := []int64{number}
	if packed != nil {
		numbers = nil
	}

	for len(packed) > 0 {
		number, rest, err := readVarint(packed)
		if err != nil {
			return err
		}
		numbers = append(numbers, int64(number)) //nolint:gosec // an enumeration
		packed = rest
	}

	for _, number := range numbers {
		if t := MessageType(number); !r.Accepts(t) {
			r.Types = append(r.Types, t)
		}
	}

	return nil
}

func resource(namespace, name string) record { return record{}.text(1, namespace).text(2, name) }

// endpointsOf returns the proxy's own address as Endpoints, which each route
// query has to contain.
func endpointsOf(address string) record {
	const schemeIPv4, schemeIPv6, schemeName = 1, 2, 3
	host, port, _ := net.SplitHostPort(address) // the address was checked when the connection was made
	number, _ := strconv.Atoi(port)

	scheme := int64(schemeName)
	if ip := net.ParseIP(host); ip != nil {
		scheme = schemeIPv6
		if ip.To4() != nil {
			scheme = schemeIPv4
		}
	}

	return record{}.number(1, scheme).part(2, record{}.text(1, host).number(2, int64(number)))
}

package published

import (
	"cmp"
	"slices"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// routes are messages with their queues, in the form of txsvc.sending. Many
// messages share a route, so each route is listed only once.
type routes struct {
	// These have an element for each message.
	seqs    []int64 // sorted
	numbers []int32 // the position of the message's route in the lists below, from 1

	// These have an element for each route.
	brokers            []string
	queues             []int32
	selectors, reasons []string

	known map[txn.Route]int32 // the number of each route
}

// routesOf returns the routes of one topic's messages, sorted by sequence number.
func routesOf(messages []txn.Publication) *routes {
	all := sortedBySeq(messages)
	r := &routes{seqs: make([]int64, 0, len(all)), numbers: make([]int32, 0, len(all))}
	for _, p := range all {
		r.add(p.Seq, p.Route)
	}
	return r
}

// spans has the lowest and highest sequence number of each topic's messages. A topic's
// shift is added to its sequence numbers, so that those of all topics form one sorted
// list.
type spans struct {
	topics              []string
	lows, highs, shifts []int64
}

// spansOf returns the routes of messages of several topics, with shifted sequence
// numbers.
func spansOf(messages []txn.Publication) (*routes, spans) {
	r := &routes{seqs: make([]int64, 0, len(messages)), numbers: make([]int32, 0, len(messages))}
	var s spans
	previous := int64(0) // the last shifted sequence number
	for _, p := range sortedBySeq(messages) {
		if len(s.topics) == 0 || s.topics[len(s.topics)-1] != p.Message.Topic {
			s.topics = append(s.topics, p.Message.Topic)
			s.lows = append(s.lows, p.Seq)
			s.highs = append(s.highs, 0)
			s.shifts = append(s.shifts, previous+1-p.Seq)
		}

		last := len(s.topics) - 1
		s.highs[last] = p.Seq
		previous = p.Seq + s.shifts[last]
		r.add(previous, p.Route)
	}

	return r, s
}

// sortedBySeq returns the messages by topic and sequence number.
func sortedBySeq(messages []txn.Publication) []*txn.Publication {
	all := make([]*txn.Publication, len(messages))
	for i := range messages {
		all[i] = &messages[i]
	}

	slices.SortFunc(all, func(a, b *txn.Publication) int {
		return cmp.Or(cmp.Compare(a.Message.Topic, b.Message.Topic), cmp.Compare(a.Seq, b.Seq))
	})
	return all
}

func (r *routes) add(seq int64, route txn.Route) {
	number, ok := r.known[route]
	if !ok {
		if r.known == nil {
			r.known = make(map[txn.Route]int32)
		}
		r.brokers = append(r.brokers, route.Queue.Broker)
		r.queues = append(r.queues, int32(route.Queue.ID)) //nolint:gosec // a queue's id is that small
		r.selectors = append(r.selectors, rows.SelectorText(route))
		r.reasons = append(r.reasons, route.Reason)
		number = int32(len(r.brokers)) //nolint:gosec // there are few
		r.known[route] = number
	}

	r.seqs = append(r.seqs, seq)
	r.numbers = append(r.numbers, number)
}

// addTo adds the six arrays to a statement's other arguments, and returns them all.
func (r *routes) addTo(args stmt.Args) stmt.Args {
	args["seqs"] = r.seqs
	args["routes"] = r.numbers
	args["brokers"] = r.brokers
	args["queues"] = r.queues
	args["selectors"] = r.selectors
	args["reasons"] = r.reasons

	return args
}

// noBroker is the broker of a message that its selector has refused.
const noBroker = ""

// dropUnrouted removes the messages that their selector has refused. They were
// certainly not sent.
func (r *routes) dropUnrouted() {
	kept := 0
	for i, number := range r.numbers {
		if r.brokers[number-1] != noBroker {
			r.seqs[kept] = r.seqs[i]
			r.numbers[kept] = number
			kept++
		}
	}

	r.seqs = r.seqs[:kept]
	r.numbers = r.numbers[:kept]
}

package published

import (
	"cmp"
	"slices"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// routes are messages with their queues, in the form of txsvc.senders.
type routes struct {
	places  []int64
	numbers []int32 // number of each message's route, from 1
	known   map[txn.Route]int32

	brokers            []string
	queues             []int32
	selectors, reasons []string
}

// routesOf returns the routes of the messages in all lists, sorted by place.
func routesOf(lists ...[]txn.Publication) *routes {
	var all []*txn.Publication
	for _, list := range lists {
		all = slices.Grow(all, len(list))
		for i := range list {
			all = append(all, &list[i])
		}
	}
	slices.SortFunc(all, func(a, b *txn.Publication) int { return cmp.Compare(a.Place, b.Place) })
	r := &routes{places: make([]int64, 0, len(all)), numbers: make([]int32, 0, len(all))}
	for _, p := range all {
		r.add(p)
	}
	return r
}

func (r *routes) add(p *txn.Publication) {
	number, ok := r.known[p.Route]
	if !ok {
		if r.known == nil {
			r.known = make(map[txn.Route]int32)
		}
		r.brokers = append(r.brokers, p.Route.Queue.Broker)
		r.queues = append(r.queues, int32(p.Route.Queue.ID)) //nolint:gosec // a queue's id is that small
		r.selectors = append(r.selectors, rows.SelectorText(p.Route))
		r.reasons = append(r.reasons, p.Route.Reason)
		number = int32(len(r.brokers)) //nolint:gosec // there are few
		r.known[p.Route] = number
	}
	r.places = append(r.places, p.Place)
	r.numbers = append(r.numbers, number)
}

func (r *routes) args() []any {
	return []any{r.places, r.numbers, r.brokers, r.queues, r.selectors, r.reasons}
}

// dropUnrouted removes the messages that their selector has refused. They were certainly not sent.
func (r *routes) dropUnrouted() {
	kept := 0
	for i, number := range r.numbers {
		if r.brokers[number-1] != "" {
			r.places[kept], r.numbers[kept] = r.places[i], number
			kept++
		}
	}
	r.places, r.numbers = r.places[:kept], r.numbers[:kept]
}

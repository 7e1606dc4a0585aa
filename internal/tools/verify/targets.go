package verify

import (
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
)

// targets has the base URLs of the replicas, and chooses one for each request.
type targets struct {
	share int // the load's concurrency, which pick divides evenly among the replicas
	next  atomic.Uint64

	mu   sync.Mutex
	list []*target // the current replicas
	all  []*target // all replicas that there ever were, by index
}

type target struct {
	index int
	url   string
	busy  atomic.Int64
}

// maxTargets is the largest number of replicas, because an answer has one byte
// for its index.
const maxTargets = 255

func newTargets(urls []string, concurrency int) (*targets, error) {
	t := &targets{share: concurrency}
	return t, t.set(urls)
}

// set replaces the URLs for all later requests.
func (t *targets) set(urls []string) error {
	if len(urls) == 0 {
		return fmt.Errorf("no base URL is given")
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.list = nil
	for _, text := range urls {
		text = strings.TrimSuffix(text, "/")
		if !isBaseURL(text) {
			return fmt.Errorf("base URL %q: http://host:port or https://host is needed", text)
		}

		known, err := t.known(text)
		if err != nil {
			return err
		}
		t.list = append(t.list, known)
	}

	return nil
}

func isBaseURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return false
	}
	return u.Scheme == "http" || u.Scheme == "https"
}

func (t *targets) known(url string) (*target, error) {
	for _, known := range t.all {
		if known.url == url {
			return known, nil
		}
	}

	if len(t.all) == maxTargets {
		return nil, fmt.Errorf("more than %d base URLs", maxTargets)
	}
	t.all = append(t.all, &target{index: len(t.all), url: url})
	return t.all[len(t.all)-1], nil
}

func (t *targets) current() []*target {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.list
}

// pick returns the replicas by round robin. It skips a replica that already has its
// share of the requests in flight, because that replica may hang. If all
// replicas have their share, it skips none.
func (t *targets) pick() *target {
	list := t.current()
	first := int(t.next.Add(1) % uint64(len(list)))
	share := int64((t.share + len(list) - 1) / len(list))

	for i := range list {
		if candidate := list[(first+i)%len(list)]; candidate.busy.Load() < share {
			return candidate
		}
	}

	return list[first]
}

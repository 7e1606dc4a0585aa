package verify

import (
	"bufio"
	"bytes"
	"context"
	"strconv"
	"strings"
	"sync"
	"time"
)

// suspectsMetric counts the duplicate messages that the service itself suspects.
const (
	suspectsMetric = "txsvc_duplicates_suspected_total"
	inFlightMetric = "txsvc_in_flight"
	scrapeInterval = 2 * time.Second
	scrapeTimeout  = 3 * time.Second
)

// scraper adds up suspectsMetric over all replicas, even if they restart. The
// sum is a lower bound, because the scraper misses what a replica counts
// between the last scrape and its death.
type scraper struct {
	client  *client
	targets *targets
	journal *journal

	mu            sync.Mutex
	last          map[string]float64 // by URL
	scrapedBefore bool
	reachedAll    bool    // the last scrape reached all replicas
	inFlight      float64 // of all replicas, in the last scrape
}

// scrape reads the metrics of all replicas once. The first scrape only records
// the current values. A replica that appears later begins at 0.
func (s *scraper) scrape(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.reachedAll = true
	s.inFlight = 0
	for _, t := range s.targets.current() {
		text, err := s.fetch(ctx, t.url)
		if err != nil {
			s.reachedAll = false
			continue
		}
		s.inFlight += sumMetric(text, inFlightMetric)

		now := sumMetric(text, suspectsMetric)
		before := s.last[t.url]
		if now < before {
			before = 0 // the replica has restarted
		}
		if s.scrapedBefore && now > before {
			s.journal.recordSuspected(uint64(now - before))
		}
		s.last[t.url] = now
	}

	s.scrapedBefore = true
}

// idle reports whether no replica has a request in flight. known is false if a
// replica did not answer.
func (s *scraper) idle() (idle, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inFlight == 0, s.reachedAll
}

func (s *scraper) fetch(ctx context.Context, base string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	return s.client.fetch(ctx, base+"/metrics")
}

// sumMetric returns the sum of all samples of a metric.
func sumMetric(text []byte, name string) (sum float64) {
	lines := bufio.NewScanner(bytes.NewReader(text))
	for lines.Scan() {
		rest, ok := strings.CutPrefix(lines.Text(), name)
		nameEnds := strings.HasPrefix(rest, " ") || strings.HasPrefix(rest, "{")
		if !ok || !nameEnds {
			continue
		}

		rest = rest[strings.LastIndexByte(rest, '}')+1:]
		if values := strings.Fields(rest); len(values) > 0 {
			v, _ := strconv.ParseFloat(values[0], 64)
			sum += v
		}
	}

	return sum
}

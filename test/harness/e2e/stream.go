package e2e

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Stream posts requests at a fixed rate, like independent clients. It does not
// wait for the answers to earlier ones.
type Stream struct {
	t        *testing.T
	client   *http.Client
	replicas []*servicetest.Service
	// body returns the body of the request with this number.
	body func(n int) string

	stop context.CancelFunc
	all  sync.WaitGroup

	mu      sync.Mutex
	waiting int
	answers []TimedAnswer
}

// TimedAnswer is the result of one request.
type TimedAnswer struct {
	began  time.Time
	took   time.Duration
	status int // 0: no answer
	code   string
}

// StartStream posts requests until End is called.
func StartStream(t *testing.T, replicas []*servicetest.Service, perSecond int, body func(n int) string) *Stream {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	s := &Stream{
		t: t, replicas: replicas, body: body, stop: stop,
		client: &http.Client{Timeout: 40 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 1024}},
	}

	s.all.Go(func() {
		ticker := time.NewTicker(time.Second / time.Duration(perSecond))
		defer ticker.Stop()
		for n := 0; ; n++ {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				s.all.Go(func() { s.post(n) })
			}
		}
	})

	t.Cleanup(func() { s.End() })
	return s
}

func (s *Stream) post(n int) {
	s.mu.Lock()
	s.waiting++
	s.mu.Unlock()

	a := TimedAnswer{began: time.Now()}
	response, err := s.client.Post(s.replicas[n%len(s.replicas)].URL+"/v1/transactions", "application/json",
		strings.NewReader(s.body(n)))
	if err == nil {
		var got servicetest.Answer
		if got, err = servicetest.ReadAnswer(response); err == nil {
			a.status = got.HTTPStatus
			a.code = got.Code
		}
	}
	if err != nil {
		s.t.Errorf("request %d: %v", n, err)
	}
	a.took = time.Since(a.began)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting--
	s.answers = append(s.answers, a)
}

// InFlight returns the number of requests without an answer.
func (s *Stream) InFlight() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting
}

// End stops posting, and waits for the last answers.
func (s *Stream) End() {
	s.stop()
	s.all.Wait()
}

// Between returns the answers to requests that were sent between two moments.
func (s *Stream) Between(from, to time.Time) TimedAnswers {
	s.mu.Lock()
	defer s.mu.Unlock()

	var list TimedAnswers
	for _, a := range s.answers {
		if !a.began.Before(from) && a.began.Before(to) {
			list = append(list, a)
		}
	}

	slices.SortFunc(list, func(a, b TimedAnswer) int { return cmp.Compare(a.took, b.took) })
	return list
}

// TimedAnswers is a list of answers, fastest first.
type TimedAnswers []TimedAnswer

// Count returns the number of answers with this status.
func (l TimedAnswers) Count(status int) (n int) {
	for _, a := range l {
		if a.status == status {
			n++
		}
	}
	return n
}

// Quantile returns the duration that the fraction q of the answers did not exceed.
func (l TimedAnswers) Quantile(q float64) time.Duration {
	if len(l) == 0 {
		return 0
	}
	return l[min(int(q*float64(len(l))), len(l)-1)].took
}

// String returns the counts by status, and the durations.
func (l TimedAnswers) String() string {
	kinds := make(map[string]int)
	for _, a := range l {
		kinds[strings.TrimSpace(fmt.Sprint(a.status, " ", a.code))]++
	}

	round := func(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
	return fmt.Sprintf("%d answers %v, p50 %s, p99 %s, longest %s",
		len(l), kinds, round(l.Quantile(0.5)), round(l.Quantile(0.99)), round(l.Quantile(1)))
}

// FirstCreated waits for a request that was sent after this time and answered 201.
// It returns when that request was sent.
func (s *Stream) FirstCreated(after time.Time) (first time.Time) {
	s.t.Helper()
	await.Success(s.t, servicetest.RecoverLimit, func() error {
		created := s.Between(after, time.Now())
		created = slices.DeleteFunc(created, func(a TimedAnswer) bool { return a.status != http.StatusCreated })
		if len(created) == 0 {
			return fmt.Errorf("none of %d requests", len(s.Between(after, time.Now())))
		}

		first = slices.MinFunc(created, func(a, b TimedAnswer) int { return a.began.Compare(b.began) }).began
		return nil
	})
	return first
}

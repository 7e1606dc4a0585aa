//go:build full || long

package promises

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// sighting records the queue that a replica chose for a key, and when the
// request began and ended.
type sighting struct {
	key          string
	queue        servicetest.Queue // without a broker: the request was refused
	began, ended time.Time
}

// acceptQueues: an operator accepts new queues. Keys that keep their queue are not
// affected. Keys that move are refused by all replicas for some time, so that
// no replica uses the new queue before the last one has stopped using the old
// one.
func (r *routingFixture) acceptQueues(t *testing.T, before map[string]servicetest.Queue) {
	t.Helper()
	out := r.command(t, "route", "accept", "keepgrow", "--dry-run")
	const change = "before  broker-a:0-3, broker-b:0-3 (version 1)\nafter   broker-a:0-5, broker-b:0-5\n"
	if !strings.Contains(out, change) ||
		!strings.Contains(out, "of kind keepgrow (hash, 10000 made-up keys)") {
		t.Errorf("--dry-run printed:\n%s", out)
	}

	watched := slices.Sorted(maps.Keys(before))[:20]
	stop := make(chan struct{})
	seen := make(chan []sighting, len(r.replicas))
	for _, s := range r.replicas {
		go func() {
			var all []sighting
			for last := false; !last; {
				select {
				case <-stop:
					last = true // one more round, so that each key is also routed with the newly accepted queues
				default:
				}
				for _, key := range watched {
					began := time.Now()
					a := sendRouted(s, "keepgrow", key)
					all = append(all, sighting{key, a.Queue, began, time.Now()})
				}
			}
			seen <- all
		}()
	}

	start := time.Now()
	out = r.command(t, "route", "accept", "keepgrow", "--pause", "10s")
	if !strings.Contains(out, "accepted as version 2; in use in 10s") {
		t.Errorf("it printed:\n%s", out)
	}
	awaitNoticed(t, start, "queues accepted and in use", func() error {
		for _, s := range r.replicas {
			if a := topicStateOf(s, t, "keepgrow").Accepted; a == nil || a.Version != 2 || a.Pause > 0 {
				return fmt.Errorf("version 2 is not in use yet: %+v", a)
			}
		}
		return nil
	})

	after := r.previews(t, r.replicas[0], "keepgrow", watched)
	await.Success(t, pickUpTimeout, func() error { // the last sighting of each key has to use the newly accepted queues
		for _, key := range watched {
			if p := previewRoute(r.replicas[1], "keepgrow", key); p.Queue != after[key] {
				return fmt.Errorf("%s: replicas disagree", key)
			}
		}
		return nil
	})

	close(stop)
	var all []sighting
	for range r.replicas {
		all = append(all, <-seen...)
	}
	assertMovedOnce(t, all, before, after)
}

func assertMovedOnce(t *testing.T, all []sighting, before, after map[string]servicetest.Queue) {
	t.Helper()
	lastOld := make(map[string]time.Time)
	firstNew := make(map[string]time.Time)
	refused := 0
	for _, s := range all {
		from := before[s.key]
		to := after[s.key]
		switch {
		case from == to:
			if s.queue != from {
				t.Errorf("%s, which stays in %v, went to %v", s.key, from, s.queue)
			}
		case s.queue.Broker == "":
			refused++
		case s.queue == from:
			if s.began.After(lastOld[s.key]) {
				lastOld[s.key] = s.began
			}
		case s.queue == to:
			if first, ok := firstNew[s.key]; !ok || s.ended.Before(first) {
				firstNew[s.key] = s.ended
			}
		default:
			t.Errorf("%s went to %v, want %v or %v", s.key, s.queue, from, to)
		}
	}

	for key, first := range firstNew {
		if !lastOld[key].Before(first) {
			t.Errorf("%s went to its old queue %s after it had gone to its new one", key, lastOld[key].Sub(first))
		}
	}

	if refused == 0 || len(firstNew) == 0 {
		t.Errorf("%d requests were refused, %d keys moved, want some", refused, len(firstNew))
	}
	t.Logf("%d requests: %d keys moved, %d requests refused meanwhile", len(all), len(firstNew), refused)
}

// command runs txsvc with the environment of the services.
func (r *routingFixture) command(t *testing.T, args ...string) string {
	t.Helper()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	cmd := await.Command(t, path, args...)
	cmd.Env = append(os.Environ(), "TXSVC_DATABASE_URL="+r.DatabaseURL,
		"TXSVC_NAMESERVERS="+strings.Join(r.Nameservers, ","), "TXSVC_CONFIG="+r.Config)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("txsvc %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

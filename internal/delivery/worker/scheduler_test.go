package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// stepper is a worker whose steps for the topic "held" wait for their result.
type stepper struct {
	deliverytest.World
	results chan bool
}

func (s *stepper) Step(_ context.Context, g txn.Group) bool {
	s.Record("step %s", g.Topic)
	return g.Topic == "held" && <-s.results
}

// TestScheduler: a group has one step at a time, and delays no other group. No
// wake-up is lost, and no step begins after the stop.
func TestScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewScheduler()
		w := &stepper{results: make(chan bool)}
		held := txn.Group{Topic: "held"}
		want := func(steps ...string) {
			t.Helper()
			synctest.Wait()
			w.Want(t, steps...)
		}

		ctx, stop := context.WithCancel(t.Context())
		s.Start(ctx)
		s.Wake(w, held)
		want("step held")

		s.Wake(w, held)
		s.Wake(w, held)
		s.Wake(w, txn.Group{Topic: "other"})
		want("step other")

		w.results <- false
		want("step held") // it was woken during its first step
		w.results <- true
		want("step held") // it has more
		if running := s.Running(w); len(running) != 1 || !running[held] {
			t.Errorf("got %v running, want the held group", running)
		}

		stop()
		go func() {
			time.Sleep(time.Second)
			w.results <- true
		}()
		began := time.Now()
		s.Wait()
		if time.Since(began) != time.Second || len(s.jobs) > 0 {
			t.Errorf("the stop took %s and left %v, want the time of the last step and no job",
				time.Since(began), s.jobs)
		}

		s.Wake(w, held)
		want()
	})
}

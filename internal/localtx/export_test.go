package localtx

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// Hold waits until no convoy runs, and starts none until release is called. Then the waiting local transactions share a
// convoy.
func (s *Runner) Hold(tb testing.TB) (release func()) {
	tb.Helper()
	await.True(tb, 10*time.Second, "the end of joint transactions", func() bool {
		s.joint.mu.Lock()
		defer s.joint.mu.Unlock()
		free := s.joint.leading == 0
		if free {
			s.joint.leading = 1
		}
		return free
	})
	return s.joint.pass
}

// Held counts the waiting local transactions.
func (s *Runner) Held() int {
	s.joint.mu.Lock()
	defer s.joint.mu.Unlock()
	return len(s.joint.waiting)
}

// RunsApart reports whether the kind is currently excluded from convoys.
func (s *Runner) RunsApart(kind string) bool {
	s.joint.mu.Lock()
	defer s.joint.mu.Unlock()
	h := s.joint.habits[kind]
	return h != nil && h.apart > 0
}

// ForgetHabits lets all kinds run in convoys again.
func (s *Runner) ForgetHabits() {
	s.joint.mu.Lock()
	defer s.joint.mu.Unlock()
	clear(s.joint.habits)
}

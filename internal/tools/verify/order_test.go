package verify

import (
	"testing"
)

func ordered(h *header) { h.Kinds[0].Ordered = true }

// sameKey returns the next n transactions with the victim's key.
func (s *scene) sameKey(n int) (list []uint32) {
	for i := uint32(0); len(list) < n; i++ {
		if i != victim && s.plan.transaction(i).key == s.plan.transaction(victim).key {
			list = append(list, i)
		}
	}
	return list
}

func (s *scene) swapOffsets(a, b uint32) {
	s.messages[a].Offset, s.messages[b].Offset = s.messages[b].Offset, s.messages[a].Offset
}

func TestOrder(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*header)
		story  func(*scene)
		want   map[string]uint64
		info   uint64 // inversions that are no violations
	}{
		"in order": {change: ordered, story: func(*scene) {}},
		"two neighbours of a key swapped, by their sequence numbers": {change: ordered, story: func(s *scene) {
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
		}, want: map[string]uint64{Inversion: 1}},
		"two with one sequence number": {change: ordered, story: func(s *scene) {
			keys := s.sameKey(2)
			*s.rows[keys[1]].Line = *s.rows[keys[0]].Line
		}, want: map[string]uint64{Inversion: 1}},
		"without sequence numbers, by the answers": {change: ordered, story: func(s *scene) {
			for _, r := range s.rows {
				r.Line = nil
			}
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
		}, want: map[string]uint64{Inversion: 1}},
		"without sequence numbers, under way at the same time": {change: ordered, story: func(s *scene) {
			for _, r := range s.rows {
				r.Line = nil
			}
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
			s.journal.facts.at(keys[1]).sent = 1
		}},
		"sequence numbers right, against what a client saw": {change: ordered, story: func(s *scene) {
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
			*s.rows[keys[0]].Line, *s.rows[keys[1]].Line = *s.rows[keys[1]].Line, *s.rows[keys[0]].Line
		}, want: map[string]uint64{Inversion: 1}},
		"a kind without a promise": {story: func(s *scene) {
			for _, r := range s.rows {
				r.Line = nil
			}
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
		}, info: 1},
		"a sequence number makes a kind ordered": {story: func(s *scene) {
			keys := s.sameKey(2)
			s.swapOffsets(keys[0], keys[1])
		}, want: map[string]uint64{Inversion: 1}},
		"different keys do not wait for each other": {change: ordered, story: func(s *scene) {
			a := uint32(0)
			b := uint32(1)
			for s.plan.transaction(b).key == s.plan.transaction(a).key {
				b++
			}
			for n, m := range s.messages { // all messages of the key move behind the others
				if s.plan.transaction(uint32(n)).key == s.plan.transaction(a).key {
					m.Offset = 1000 + int64(n)
				}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newScene(t, tc.change)
			s.answer(victim, s.committed(victim))
			tc.story(s)

			c := s.want(tc.want)
			if tc.info > 0 && c.kinds[0].inversions != tc.info {
				t.Errorf("got %d inversions for information, want %d", c.kinds[0].inversions, tc.info)
			}
		})
	}
}

// TestSplitKey: if the messages of a key are in two queues, consumers cannot
// see their order.
func TestSplitKey(t *testing.T) {
	s := newScene(t, ordered)
	s.answer(victim, s.committed(victim))

	moved := s.sameKey(1)[0]
	s.rows[moved].QueueID = 77
	s.messages[moved].Queue = "broker-a:77"

	c := newChecker(s.plan, newJournal())
	for n := range s.rows {
		a := s.committed(uint32(n))
		c.journal.recordAnswer(uint32(n), &a, c.journal.recordRequest(uint32(n), Post, 0))
	}
	for n := range s.rows {
		c.addRow(s.rows[n])
		c.addMessage(s.messages[n])
	}

	c.judge()
	if c.kinds[0].splitKeys != 1 || c.found.counts[Inversion] != 0 {
		t.Errorf("got %d split keys and %v, want 1 and nothing", c.kinds[0].splitKeys, c.found.counts)
	}
}

// TestKeyThatMoves: for a key that moves between queues and back, the times at
// which its messages were stored show the order.
func TestKeyThatMoves(t *testing.T) {
	for name, tc := range map[string]struct {
		late, repaired int // the messages of the key that were stored too late, and lost by their broker
		want, excused  uint64
	}{
		"in order":                 {-1, -1, 0, 0},
		"both queues at a time":    {1, -1, 1, 0},
		"late after a repair":      {1, 1, 0, 1},
		"repaired in time":         {-1, 1, 0, 0},
		"another one was repaired": {1, 2, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, ordered)
			for n, m := range s.messages {
				m.StoredAt = int64(1000 + n)
			}

			for i, n := range s.sameKey(4) {
				if i%2 == 1 {
					s.messages[n].Queue = "broker-b:" + s.messages[n].Queue[len("broker-a:"):]
					s.rows[n].Broker = "broker-b"
				}
				if i == tc.late {
					s.messages[n].StoredAt += 1_000_000
				}
				if i == tc.repaired {
					s.excuses.Repaired = func(id string) bool { return id == s.plan.id(n) }
				}
			}

			_, c := s.judge()
			if c.repairedLate != tc.excused {
				t.Errorf("got %d excused messages, want %d", c.repairedLate, tc.excused)
			}
			if c.kinds[0].splitKeys != tc.want {
				t.Errorf("the order of %d keys cannot be seen, want %d", c.kinds[0].splitKeys, tc.want)
			}
		})
	}
}

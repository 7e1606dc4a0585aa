package verify

import (
	"fmt"
	"strings"
	"testing"
)

// An excuse covers the messages that it names and the one thing that it is
// about, and nothing else.
func TestExcuses(t *testing.T) {
	t.Parallel()

	copyIn := func(s *scene, queue string) {
		m := *s.messages[victim]
		m.Queue = queue
		m.Offset = 1000
		s.messages = append(s.messages, &m)
	}
	same := func(s *scene) { copyIn(s, s.messages[victim].Queue) }
	elsewhere := func(s *scene) { copyIn(s, "broker-b:0") }
	twice := func(do func(*scene)) func(*scene) {
		return func(s *scene) {
			do(s)
			do(s)
		}
	}

	for name, tc := range map[string]struct {
		excuse string
		happen func(*scene)
		want   map[string]uint64
		again  uint64
	}{
		"cut off": {
			"cut",
			func(s *scene) { s.drop(victim, false, true) },
			map[string]uint64{Lost: 1, FalseDelivered: 1},
			0,
		},
		"cut off, and back":    {"cut", func(*scene) {}, nil, 0},
		"cut off, and doubled": {"cut", same, map[string]uint64{Doubled: 1}, 0},
		"cut off, and a ghost": {
			"cut",
			func(s *scene) { s.drop(victim, true, false) },
			map[string]uint64{Ghost: 1, FalseCommitted: 1},
			0,
		},
		"another one is lost": {
			"cut",
			func(s *scene) { s.drop(bystander, false, true) },
			map[string]uint64{Lost: 1, FalseDelivered: 1},
			0,
		},
		"sent again":             {"again", same, nil, 1},
		"one copy too many":      {"again", twice(same), map[string]uint64{Doubled: 1}, 1},
		"sent again, elsewhere":  {"again", elsewhere, map[string]uint64{WrongQueue: 1}, 1},
		"strayed":                {"strayed", elsewhere, nil, 1},
		"strayed once too often": {"strayed", twice(elsewhere), map[string]uint64{Doubled: 1, WrongQueue: 1}, 1},
		"only the stray is there": {
			"strayed",
			func(s *scene) {
				elsewhere(s)
				s.drop(victim, false, true)
			},
			map[string]uint64{Lost: 1, FalseDelivered: 1},
			1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newScene(t, nil)
			s.answer(victim, s.committed(victim))

			once := map[string]int{s.plan.id(victim): 1}
			times := func(id string) int { return once[id] }
			s.excuses = map[string]Excuses{
				"cut":     {CutOff: func(id string) bool { return times(id) > 0 }},
				"again":   {SentAgain: times},
				"strayed": {Strayed: times},
			}[tc.excuse]

			tc.happen(s)
			if c := s.want(tc.want); c.sentAgain != tc.again {
				t.Errorf("got %d sent again, want %d", c.sentAgain, tc.again)
			}
		})
	}
}

// The check of published messages excuses only announced copies, and finds
// inversions without a clock.
func TestJudgePublished(t *testing.T) {
	t.Parallel()

	type seen struct {
		queue, row     string
		copies         int
		offset, stored int64
		mayBeTwice     bool
		rolledBack     bool
	}

	for name, tc := range map[string]struct {
		first, second seen // of one ordered key, in the order of their commits
		keysMove      bool
		want          string
	}{
		"in order":       {seen{copies: 1, offset: 1}, seen{copies: 1, offset: 2}, false, ""},
		"inverted":       {seen{copies: 1, offset: 2}, seen{copies: 1, offset: 1}, false, "inversion"},
		"lost":           {seen{}, seen{copies: 1}, false, "lost"},
		"announced copy": {seen{copies: 2, mayBeTwice: true}, seen{copies: 1}, true, ""},
		"another queue":  {seen{copies: 1, queue: "a:0"}, seen{copies: 1, queue: "b:0"}, false, "wrong queue"},
		"not the row's queue": {
			seen{copies: 1, queue: "a:0", row: "a:1"}, seen{copies: 1, queue: "a:0", row: "a:0"},
			false, "wrong queue",
		},
		"ghost": {
			seen{copies: 1, offset: 2, rolledBack: true}, seen{copies: 1, offset: 1}, false, "ghost",
		},
		"moved": {
			seen{copies: 1, queue: "a:0", stored: 1}, seen{copies: 1, queue: "b:0", stored: 2}, true,
			"",
		},
		"moved and inverted": {
			seen{copies: 1, queue: "a:0", stored: 2}, seen{copies: 1, queue: "b:0", stored: 1}, true,
			"inversion",
		},
	} {
		p := &publisher{
			load: PublishLoad{KeysMove: tc.keysMove}, ordered: map[string]bool{"": true},
			publications: map[string]*publication{},
		}
		r := new(PublishReport)

		for i, s := range []seen{tc.first, tc.second} {
			m := &publication{Entry: Entry{Committed: !s.rolledBack}, body: fmt.Sprint("/", i), mayBeTwice: s.mayBeTwice}
			m.Line = int64(i)
			m.Queue = s.row
			p.publications[m.body] = m

			for range s.copies {
				p.addMessage(r, &Message{Body: []byte(m.body), Queue: s.queue, Offset: s.offset, StoredAt: s.stored})
			}
		}

		p.judge(r)
		if got, _, _ := strings.Cut(strings.Join(r.Findings, "\n"), ":"); got != tc.want || len(r.Findings) > 1 {
			t.Errorf("%s: got %q, want %q", name, r.Findings, tc.want)
		}
	}
}

package verify

import (
	"strings"
	"testing"
)

// An excuse covers the messages that it names and the one thing that it is about, and nothing else.
func TestExcuses(t *testing.T) {
	t.Parallel()
	copyIn := func(s *scene, queue string) {
		m := *s.msgs[victim]
		m.Queue, m.Offset = queue, 1000
		s.msgs = append(s.msgs, &m)
	}
	same := func(s *scene) { copyIn(s, s.msgs[victim].Queue) }
	elsewhere := func(s *scene) { copyIn(s, "broker-b:0") }
	twice := func(do func(*scene)) func(*scene) { return func(s *scene) { do(s); do(s) } }
	for name, tc := range map[string]struct {
		excuse     string
		happen     func(*scene)
		want       map[string]uint64
		cut, again uint64
	}{
		"cut off":                {"cut", func(s *scene) { s.drop(victim, false, true) }, nil, 1, 0},
		"cut off, and back":      {"cut", func(*scene) {}, nil, 0, 0},
		"cut off, and doubled":   {"cut", same, map[string]uint64{Doubled: 1}, 0, 0},
		"cut off, and a ghost":   {"cut", func(s *scene) { s.drop(victim, true, false) }, map[string]uint64{Ghost: 1, FalseCommitted: 1}, 0, 0},
		"another one is lost":    {"cut", func(s *scene) { s.drop(bystander, false, true) }, map[string]uint64{Lost: 1, FalseDelivered: 1}, 0, 0},
		"sent again":             {"again", same, nil, 0, 1},
		"one copy too many":      {"again", twice(same), map[string]uint64{Doubled: 1}, 0, 1},
		"sent again, elsewhere":  {"again", elsewhere, map[string]uint64{WrongQueue: 1}, 0, 1},
		"strayed":                {"strayed", elsewhere, nil, 0, 1},
		"strayed once too often": {"strayed", twice(elsewhere), map[string]uint64{Doubled: 1, WrongQueue: 1}, 0, 1},
		"only the stray is there": {
			"strayed", func(s *scene) { elsewhere(s); s.drop(victim, false, true) }, map[string]uint64{Lost: 1, FalseDelivered: 1}, 0, 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, nil)
			s.say(victim, s.committed(victim))
			once := map[string]int{s.plan.id(victim): 1}
			times := func(id string) int { return once[id] }
			s.excuses = map[string]Excuses{
				"cut": {CutOff: func(id string) bool { return times(id) > 0 }}, "again": {SentAgain: times}, "strayed": {Strayed: times},
			}[tc.excuse]
			tc.happen(s)
			if c := s.want(tc.want); c.cut != tc.cut || c.again != tc.again {
				t.Errorf("got %d cut off and %d sent again, want %d and %d", c.cut, c.again, tc.cut, tc.again)
			}
		})
	}
}

// The check of published messages excuses only cut-off messages and announced copies, and finds inversions without a clock.
func TestJudgePublished(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		first, second note // of one ordered key, in the order of their commits
		keysMove      bool
		want          string
	}{
		"in order":           {note{copies: 1, offset: 1}, note{copies: 1, offset: 2}, false, ""},
		"inverted":           {note{copies: 1, offset: 2}, note{copies: 1, offset: 1}, false, "inversion"},
		"lost":               {note{}, note{copies: 1}, false, "lost"},
		"cut off":            {note{id: "cut"}, note{copies: 1}, false, ""},
		"back after a cut":   {note{id: "cut", copies: 1, offset: 2}, note{copies: 1, offset: 1}, false, ""},
		"twice after a cut":  {note{id: "cut", copies: 2}, note{copies: 1}, false, "doubled"},
		"announced copy":     {note{copies: 2, mayBeTwice: true}, note{copies: 1}, true, ""},
		"another queue":      {note{copies: 1, queue: "a:0"}, note{copies: 1, queue: "b:0"}, false, "wrong queue"},
		"moved":              {note{copies: 1, queue: "a:0", stored: 1}, note{copies: 1, queue: "b:0", stored: 2}, true, ""},
		"moved and inverted": {note{copies: 1, queue: "a:0", stored: 2}, note{copies: 1, queue: "b:0", stored: 1}, true, "inversion"},
	} {
		tc.first.state, tc.second.state, tc.second.turn = noteCommitted, noteCommitted, 1
		p := &publisher{
			load: PublishLoad{KeysMove: tc.keysMove}, ordered: map[string]bool{"": true}, notes: map[string]*note{"1": &tc.first, "2": &tc.second},
			options: Options{Excuses: Excuses{CutOff: func(id string) bool { return id == "cut" }}},
		}
		r := new(PublishReport)
		p.judgeCopies(r)
		p.judgeOrder(r)
		if got, _, _ := strings.Cut(strings.Join(r.Findings, "\n"), ":"); got != tc.want || len(r.Findings) > 1 {
			t.Errorf("%s: got %q, want %q", name, r.Findings, tc.want)
		}
	}
}

package verify

import (
	"maps"
	"testing"
	"time"
)

// TestAuditJudges: each contradiction between row, business change, answer and
// message has its class.
func TestAuditJudges(t *testing.T) {
	t.Parallel()

	id := hashOfID(packMessageID("a"))
	other := hashOfID(packMessageID("b"))
	right := auditEntry{answered: true, delivered: true, changed: true, answerQueue: "a:1", answerMessage: id}
	right.Committed = true
	right.Queue = "a:1"
	right.messageID = id
	message := Message{ID: "t", Queue: "a:1", MessageID: "a", ShardKey: "k"}

	for _, tt := range []struct {
		name     string
		wrong    func(s *auditEntry)
		messages []Message
		want     map[string]int
	}{
		{"right", func(*auditEntry) {}, []Message{message}, map[string]int{}},
		{"no answer", func(s *auditEntry) {
			s.answered = false
			s.delivered = false
		}, []Message{message}, map[string]int{}},
		{"lost", func(s *auditEntry) { s.delivered = false }, nil, map[string]int{Lost: 1}},
		{
			"lost, and said to be visible",
			func(*auditEntry) {},
			nil,
			map[string]int{Lost: 1, "delivered_not_visible": 1},
		},
		{"doubled", func(*auditEntry) {}, []Message{message, message}, map[string]int{Doubled: 1}},
		{"ghost", func(s *auditEntry) { *s = auditEntry{} }, []Message{message}, map[string]int{Ghost: 1}},
		{"no change", func(s *auditEntry) { s.changed = false }, []Message{message}, map[string]int{HalfDone: 1}},
		{"only a change", func(s *auditEntry) { *s = auditEntry{changed: true} }, nil, map[string]int{HalfDone: 1}},
		{
			"only an answer",
			func(s *auditEntry) { *s = auditEntry{answered: true} },
			nil,
			map[string]int{"committed_without_row": 1},
		},
		{"wrong queue", func(s *auditEntry) {
			s.Queue = "a:2"
			s.answerQueue = "a:2"
		}, []Message{message}, map[string]int{WrongQueue: 1}},
		{"wrong message", func(s *auditEntry) {
			s.messageID = other
			s.answerMessage = other
		}, []Message{message}, map[string]int{WrongContent: 1}},
		{
			"another queue in the answer",
			func(s *auditEntry) { s.answerQueue = "a:2" },
			[]Message{message},
			map[string]int{"answer_differs_from_row": 1},
		},
		{"pending", func(s *auditEntry) { s.pending = true }, []Message{message}, map[string]int{"pending": 1}},
	} {
		k := &auditedKind{Audited: Audited{Kind: "note"}, seen: map[string]*auditEntry{}}
		s := right
		tt.wrong(&s)
		if s != (auditEntry{}) {
			k.seen["t"] = &s
		}
		for _, m := range tt.messages {
			k.entryFor(m.ID).See(&m)
		}

		f := k.judge()
		if !maps.Equal(f.Classes, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, f.Classes, tt.want)
		}
	}
}

func TestAuditOfAnotherProgram(t *testing.T) {
	t.Parallel()

	k := &auditedKind{Audited: Audited{Topic: "java"}, seen: map[string]*auditEntry{}}
	for _, id := range []string{"right", "lost"} {
		k.entryFor(id).changed = true
	}
	for _, id := range []string{"right", "ghost"} {
		m := &Message{Keys: id + " further", Queue: "a:1"}
		k.entryFor(m.transactionID()).See(m)
	}

	f := k.judge()
	if want := map[string]int{Lost: 1, Ghost: 1}; !maps.Equal(f.Classes, want) || f.Committed != 2 || f.Visible != 2 {
		t.Errorf("got %+v, want %v of 2 transactions and 2 messages", f, want)
	}
}

func TestAuditSeesInversions(t *testing.T) {
	t.Parallel()

	for name, seqs := range map[string][3]int64{"swapped": {1, 3, 2}, "one number twice": {1, 2, 2}} {
		k := &auditedKind{Audited: Audited{Kind: "note", Ordered: true}, seen: map[string]*auditEntry{}}
		for i, m := range []struct {
			id, key string
			seq     int64
		}{{"a", "k", seqs[0]}, {"c", "k", seqs[1]}, {"d", "other", 1}, {"b", "k", seqs[2]}} {
			s := k.entryFor(m.id)
			s.Committed = true
			s.changed = true
			s.Key = m.key
			s.Line = m.seq
			s.See(&Message{Queue: "a:1", Offset: int64(i)})
		}

		if f := k.judge(); !maps.Equal(f.Classes, map[string]int{Inversion: 1}) || f.Examples[0] != "b: inversion" {
			t.Errorf("%s: got %+v, want an inversion of b", name, f)
		}
	}
}

func TestIDFrom(t *testing.T) {
	t.Parallel()

	at := time.UnixMilli(0x01a229a15663)
	const id = "01a229a1-5663-7b4e-82a8-c47e2eb38465"
	if from := minIDAt(at); from >= id || minIDAt(at.Add(time.Millisecond)) <= id {
		t.Errorf("got %q, want it to be just before %q", from, id)
	}
}

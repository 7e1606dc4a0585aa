package main

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

// costing returns a trial whose only turn needs this number of statements per message.
func costing(statements float64) trialResult {
	return trialOf(surroundTurn{received: 100, figures: figuresOf(work{statements: statements}, 0, 0)})
}

func draining(took time.Duration) trialResult {
	return trialOf(surroundTurn{received: 100, figures: figuresOf(work{}, 0, took)})
}

func trialOf(turn surroundTurn) trialResult {
	turn.name = "half"
	return trialResult{turns: []*surroundTurn{&turn}}
}

func TestSurroundingsVerdict(t *testing.T) {
	t.Parallel()

	refusing := trialOf(surroundTurn{accepted: []int{1}, refused: refusals{"503 busy": 2}})
	losing := trialOf(surroundTurn{defects: defects{Lost: 1}})
	reordering := trialOf(surroundTurn{defects: defects{OutOfOrder: 1}})
	broken := trialResult{err: errors.New("not ready")}

	type round struct{ baseline, candidate trialResult }
	for _, tt := range []struct {
		name       string
		rounds     []round
		want       string // a part of the only failure; empty: the candidate passes
		wantRepeat bool
	}{
		{name: "equal", rounds: []round{{costing(4), costing(4)}}},
		{name: "almost twice", rounds: []round{{costing(4), costing(7.9)}}},
		{name: "a costly baseline", rounds: []round{{costing(40), costing(4)}}},
		{name: "twice", rounds: []round{{costing(4), costing(8)}}, want: "8.00 statements beside 4.00", wantRepeat: true},
		{name: "twice in one round", rounds: []round{{costing(4), costing(9)}, {costing(4), costing(5)}}},
		{
			name:       "twice in each round",
			rounds:     []round{{costing(4), costing(12)}, {costing(4), costing(9)}, {costing(4), costing(10)}},
			want:       "9.00 statements beside 4.00 (rounds: 3)",
			wantRepeat: true,
		},
		{
			name:       "a broken baseline excuses no miss",
			rounds:     []round{{costing(4), costing(9)}, {broken, costing(9)}},
			want:       "9.00 statements beside 4.00",
			wantRepeat: true,
		},
		{name: "below the floor", rounds: []round{{costing(0.1), costing(0.9)}}},
		{name: "twice the floor", rounds: []round{{costing(0.1), costing(2)}}, want: "2.00 statements", wantRepeat: true},
		{
			name:       "a slow drain",
			rounds:     []round{{draining(4 * time.Second), draining(16 * time.Second)}},
			want:       "16.00 s to drain beside 4.00",
			wantRepeat: true,
		},
		{name: "a refusal", rounds: []round{{costing(4), refusing}}, want: "refused 2 of 3 requests: 2 × 503 busy"},
		{name: "a loss", rounds: []round{{costing(4), losing}}, want: "Lost:1"},
		{name: "a broken order", rounds: []round{{costing(4), reordering}}, want: "OutOfOrder:1"},
		{name: "a loss in one round", rounds: []round{{costing(4), losing}, {costing(4), costing(4)}}, want: "Lost:1"},
		{name: "a loss of both", rounds: []round{{losing, losing}}, want: "Lost:1"},
		{name: "no start", rounds: []round{{costing(4), broken}}, want: "incomplete: not ready"},
		{name: "faults of the baseline", rounds: []round{{refusing, costing(4)}, {losing, costing(4)}, {broken, costing(4)}}},
	} {
		var v verdict
		for _, r := range tt.rounds {
			v.add(r.baseline, r.candidate)
		}

		got := v.failures()
		if tt.want == "" && len(got) > 0 || tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)) {
			t.Errorf("%s: got the failures %q, want %q", tt.name, got, tt.want)
		}
		if got := v.needsRepeat("half"); got != tt.wantRepeat {
			t.Errorf("%s: got needsRepeat %t, want %t", tt.name, got, tt.wantRepeat)
		}
	}
}

func TestSurroundingsReport(t *testing.T) {
	t.Parallel()

	baseline := costing(4)
	baseline.turns[0].defects.Lost = 3
	v := &verdict{surrounding: "pooler"}
	v.add(baseline, costing(6))

	var text strings.Builder
	if err := writeVerdicts(&text, "old", "new", []*verdict{v}); err != nil {
		t.Errorf("after a loss of the baseline: got the error %v", err)
	}
	for _, want := range []string{
		"| pooler | half | 100 → 100 | 4.00 → 6.00 (1.50) |",
		"- pooler, half: {Lost:3 ",
		"Failures of new: none",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("got\n%s\nwant %q in it", &text, want)
		}
	}

	v.add(costing(4), baseline)
	if err := writeVerdicts(&text, "old", "new", []*verdict{v}); err == nil {
		t.Error("after a loss of the candidate: got no error")
	}
}

func TestSurroundingsCountAtTheConsumer(t *testing.T) {
	t.Parallel()

	const further = furtherOffset + 3
	turn := &surroundTurn{first: 1, last: 4}
	notes := map[int]noteRow{1: {"fifo/0", 1}, 2: {"fifo/0", 2}, 3: {"any/0", 3}, further: {"any/0", 4}}

	at := func(topic string, numbers ...int) (deliveries []numberedMessage) {
		for _, n := range numbers {
			deliveries = append(deliveries, numberedMessage{consumers.Message{Topic: topic, Queue: "broker-a:0"}, n})
		}
		return deliveries
	}

	for _, tt := range []struct {
		name      string
		fifo, any []int
		want      defects
	}{
		{"all there", []int{1, 2}, []int{further, 3}, defects{}},
		{"beside another turn", []int{1, 2, 5}, []int{3, further}, defects{}},
		{"reordered", []int{2, 1}, []int{3, further}, defects{OutOfOrder: 1}},
		{"without the further message", []int{1, 2}, []int{3}, defects{Lost: 1}},
		{"of a refused request", []int{1, 2, 4}, []int{3, further}, defects{Uncommitted: 1}},
		{"in another topic", []int{1}, []int{2, 3, further}, defects{Lost: 1, Uncommitted: 1}},
	} {
		deliveries := slices.Concat(at("fifo", tt.fifo...), at("any", tt.any...))
		if got := turn.evidence(notes, deliveries, map[string]bool{"fifo": true}).defects(); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

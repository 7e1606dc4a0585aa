package faults

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// Each empty cell belongs to a fault that exists, and has a reason for the report.
func TestEmptyCellsHaveReasons(t *testing.T) {
	t.Parallel()
	for _, cells := range allowedEmptyCells {
		for _, name := range cells.faults {
			if _, ok := faultNamed(name); !ok {
				t.Errorf("no fault has the name %q", name)
			}
		}
		if cells.reason == "" {
			t.Errorf("the empty cells of %v have no reason", cells.faults)
		}
	}
}

// A cell counts the messages that were under way when the fault began, and
// those that began later. A cell that stays empty is a finding unless it has a
// reason.
func TestTable(t *testing.T) {
	t.Parallel()

	w := &world{tallies: make(map[Way]*tally)}
	r := new(Result)
	r.initRows([]string{"broker-kill", "participant-kill"})
	for _, way := range ways {
		w.tallies[way] = new(tally)
		_, _ = w.tallies[way].Write([]byte("+-"))
		r.addSweep(way, Sweep{Committed: 1}, nil)
	}

	w.tallies[External].begin()
	broker := w.watch("broker-kill")
	participant := w.watch("participant-kill")
	for _, way := range ways[:len(ways)-1] {
		w.tallies[way].begin()()
	}

	if r.addInjection(Happened{Fault: "broker-kill", Ways: broker.cells()}) ||
		!r.addInjection(Happened{Fault: "participant-kill", Ways: participant.cells()}) {
		t.Error("want only broker-kill to be repeated")
	}

	r.judgeTable()
	if want := []string{
		`table: broker-kill has met no message of the way "behind a proxy", and no reason is given`,
	}; !slices.Equal(r.Findings, want) {
		t.Errorf("got %q, want %q", r.Findings, want)
	}

	var table strings.Builder
	if err := r.printWays(&table); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(strings.Fields(table.String()), " ")
	for _, want := range []string{
		"broker-kill 1 1 1 2 1 1 1 1 0",
		"participant-kill (1) (1) (1) 2 (1) (1) (1) (1) (1)",
		"(1) " + allowedEmptyCells[0].reason,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the table lacks %q:\n%s", want, table.String())
		}
	}
}

func TestCutsCountOnlyWithProof(t *testing.T) {
	t.Parallel()

	r := new(Result)
	r.initRows([]string{"power-cut"})
	r.addInjection(Happened{Fault: "power-cut", Proof: "all came back"})
	if r.addInjection(Happened{Fault: "power-cut"}) {
		t.Error("a second cut without a proof is not repeated")
	}

	r.judgeTable()
	want := "table: power-cut gave its whole proof in 1 of 2 injections, want 2"
	if !slices.Contains(r.Findings, want) {
		t.Errorf("got %q, want %q among them", r.Findings, want)
	}

	if !r.addInjection(Happened{Fault: "power-cut", Proof: "all came back", Repeat: true}) {
		t.Error("a repeated cut with a proof is repeated again")
	}
}

// The sweep excuses a missing message only if it was visible in a lost span and
// its way has no repair, and a copy only if the service has announced it.
func TestComparison(t *testing.T) {
	t.Parallel()

	const cutAt = 100
	message := func(id string, queue int32, offset int64) remoting.Message {
		return remoting.Message{
			Topic:           "t",
			QueueID:         queue,
			CommitLogOffset: offset,
			Properties:      remoting.Properties{{Name: propTxID, Value: id}},
		}
	}

	a := message("a", 0, cutAt)
	b := message("b", 0, 200)
	early := message("a", 0, cutAt-1)
	stray := message("a", 1, 300)
	ghost := message("ghost", 0, 400)
	half := a
	half.Topic = remoting.HalfTopic
	once := map[string]int{"a": 1}

	type list = []remoting.Message
	for name, tc := range map[string]struct {
		way          Way
		visible, cut list
		announced    announced
		want         Sweep
	}{
		"all there":             {visible: list{a, b}},
		"lost":                  {visible: list{b}, want: Sweep{Lost: 1}},
		"cut off":               {visible: list{b}, cut: list{a}, want: Sweep{Lost: 1}},
		"cut off, no repair":    {way: Producer, visible: list{b}, cut: list{a}, want: Sweep{CutOff: 1}},
		"cut off, by proxy":     {way: Proxied, visible: list{b}, cut: list{a}, want: Sweep{Lost: 1}},
		"only its half cut off": {way: Producer, visible: list{b}, cut: list{half}, want: Sweep{Lost: 1}},
		"back after a cut":      {visible: list{a, b}, cut: list{a}, want: Sweep{Back: 1}},
		"back too late":         {visible: list{b, a}, cut: list{a}, want: Sweep{Back: 1, Inversions: 1}},
		"back late, no repair":  {way: Producer, visible: list{b, a}, cut: list{a}, want: Sweep{Back: 1}},
		"back twice":            {visible: list{a, a, b}, cut: list{a}, want: Sweep{Back: 1, Doubled: 1}},
		"twice in the cut":      {way: Producer, visible: list{b}, cut: list{a, a}, want: Sweep{Doubled: 1}},
		"a copy was cut off":    {visible: list{early, b}, cut: list{a}, want: Sweep{Back: 1, Doubled: 1}},
		"ghost":                 {visible: list{a, b, ghost}, want: Sweep{Ghost: 1}},
		"a ghost was cut off":   {visible: list{a, b}, cut: list{ghost}, want: Sweep{Ghost: 1}},
		"inverted":              {visible: list{b, a}, want: Sweep{Inversions: 1}},
		"wrong queue":           {visible: list{stray, b}, want: Sweep{WrongQueue: 1}},
		"sent again": {
			visible:   list{a, b, a},
			announced: announced{sentAgain: once},
			want:      Sweep{SentAgain: 1},
		},
		"resent": {
			visible:   list{a, b, a, a},
			announced: announced{sentAgain: once, resent: once},
			want:      Sweep{SentAgain: 1, Resent: 1},
		},
		"one copy too many": {
			visible:   list{a, a, a, b},
			announced: announced{sentAgain: once},
			want:      Sweep{Doubled: 1},
		},
		"sent again, elsewhere": {
			visible:   list{a, b, stray},
			announced: announced{sentAgain: once},
			want:      Sweep{Doubled: 1},
		},
		"strayed": {
			visible:   list{stray, a, b},
			announced: announced{strayed: once},
			want:      Sweep{SentAgain: 1},
		},
		"only the stray is there": {
			visible:   list{stray, b},
			announced: announced{strayed: once},
			want:      Sweep{SentAgain: 1, Lost: 1},
		},
	} {
		entries := map[string]entry{"a": {true, true, "broker:0", 1}, "b": {true, true, "broker:0", 2}}
		c := newComparison(tc.way, "t", entries, excuses{
			cuts:      []cut{{broker: "broker", from: cutAt, messages: tc.cut}},
			announced: tc.announced,
		})

		for i := range tc.visible {
			c.see("broker", &tc.visible[i])
		}
		c.judge()

		tc.want.Committed = len(entries)
		tc.want.Visible = len(tc.visible)
		if diff := cmp.Diff(tc.want, c.Sweep); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

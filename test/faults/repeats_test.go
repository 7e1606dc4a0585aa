package faults

import (
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

func TestCausedRepeats(t *testing.T) {
	causes := repeatCauses{
		isErased: func(id string) bool { return id == "erased" },
		moves:    make(map[groupQueue][]time.Time),
	}
	const reason = "the broker has lost the end of its log: orders a:0 from 9 to 6, orders a:1 from 8 to 7"
	if err := causes.addMove("moved", reason, time.Unix(100, 0)); err != nil {
		t.Fatal(err)
	}
	if err := causes.addMove("moved", "in other words", time.Unix(100, 0)); err == nil {
		t.Error("got no error for an audit record without a queue")
	}

	for _, tc := range []struct {
		name, group, queue, id, origin string
		seconds                        []int64 // of the deliveries
		want                           int
	}{
		{"one delivery", "moved", "a:0", "m", "", []int64{110}, 0},
		{"across the move", "moved", "a:0", "m", "", []int64{10, 400}, 1},
		{"in the move's second queue", "moved", "a:1", "m", "", []int64{90, 110}, 1},
		{"while the reset is renewed", "moved", "a:0", "m", "", []int64{129, 170}, 1},
		{"before the move", "moved", "a:0", "m", "", []int64{90, 95}, 0},
		{"after the move", "moved", "a:0", "m", "", []int64{130, 135}, 0},
		{"once across the move, and once later", "moved", "a:0", "m", "", []int64{90, 140, 145}, 1},
		{"in another queue", "moved", "b:0", "m", "", []int64{90, 110}, 0},
		{"in another group", "other", "a:0", "m", "", []int64{90, 110}, 0},
		{"resent", "other", "b:0", "erased", "", []int64{10, 20}, 1},
		{"derived", "moved", "a:0", "m", originInvoice, []int64{90, 110}, 0},
	} {
		var deliveries []consumers.Message
		for _, second := range tc.seconds {
			deliveries = append(deliveries, consumers.Message{
				Topic: "orders", Queue: tc.queue, ID: tc.id, Origin: tc.origin, At: time.Unix(second, 0),
			})
		}

		if got := causes.count(tc.group, deliveries); got != tc.want {
			t.Errorf("%s: got %d repeats that txsvc caused, want %d", tc.name, got, tc.want)
		}
	}
}

func TestJudgeRepeats(t *testing.T) {
	const allCuts = "power-cut master-moves slave-takes-over deployment "

	for _, tc := range []struct {
		faults, group    string
		caused, replayed int
		want             int
	}{
		{"power-cut", groupUp, 50, 0, 0},
		{"power-cut", groupUp, 51, 0, 1},
		{"power-cut", groupGo, 51, 0, 1},
		{"power-cut", groupDown, 51, 0, 0},
		{"power-cut broker-kill", groupUp, 51, 0, 0},
		{allCuts + "broker-kill", groupUp, 51, 0, 1},
		{"deployment broker-kill", groupUp, 0, 1, 1},
	} {
		r := &Result{
			Erased:      10,
			Consumers:   []Consumed{{Group: tc.group, Repeats: 1000, Caused: tc.caused}},
			Deployments: []Deployment{{Replayed: tc.replayed}},
		}
		r.initRows(strings.Fields(tc.faults))

		if r.judgeRepeats(); len(r.Findings) != tc.want {
			t.Errorf("%+v: got %q, want %d findings", tc, r.Findings, tc.want)
		}
	}
}

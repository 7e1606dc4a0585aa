package faults

import (
	"strings"
	"testing"
	"time"
)

func TestExcusesHaveCeilings(t *testing.T) {
	t.Parallel()

	second := func(n int64) time.Time { return time.Unix(n, 0) }
	overlapping := []Happened{
		{Fault: "broker-kill", Began: second(10), Took: 5 * time.Second},
		{Fault: "lost-commits", Began: second(13), Took: 9 * time.Second},
	}
	ceilings := newCeilings(overlapping, inFlight{
		proxied: samples{
			{second(1), []string{"early-1", "early-2", "early-3"}},
			{second(11), []string{"a", "waits-1", "waits-2"}},
			{second(12), []string{"b", "c"}},
			{second(20), []string{"c", "d", "e", "waits-1", "waits-2", "erased-1", "erased-2"}},
		},
		sentAt: sendTimes{
			"early-1": second(1),
			"early-2": second(1),
			"early-3": second(1),
			"a":       second(10),
			"b":       second(12),
			"c":       second(12),
			"d":       second(19),
			"e":       second(19),
			"waits-1": second(23),
			"waits-2": second(23),
		},
		stranded: 40,
		cuts:     []cut{{at: second(21)}},
		sideRate: 5,
	})

	for _, tc := range []struct {
		way          Way
		sweep        Sweep
		repairedLate int
		want         string
	}{
		{way: Proxied, sweep: Sweep{SentAgain: 4, Resent: 1200}},
		{way: Ordered, sweep: Sweep{LeftBehind: 40}, repairedLate: 40},
		{way: Proxied, sweep: Sweep{SentAgain: 5}, want: "5 announced copies behind a proxy, of at most 4"},
		{way: Proxied, sweep: Sweep{Resent: 1201}, want: "1201 copies from resends behind a proxy, of at most 1200"},
		{
			way: ProxiedHalves, sweep: Sweep{SentAgain: 51},
			want: "51 announced copies in the TRANSACTION topic, of at most 50",
		},
		{way: ProxiedHalves, sweep: Sweep{CutOff: 1}, want: "1 messages cut off (TRANSACTION topic), of at most 0"},
		{way: Producer, sweep: Sweep{CutOff: 51}, want: "51 messages cut off (package producer), of at most 50"},
		{way: Outbox, sweep: Sweep{LeftBehind: 41}, want: "41 copies on retired brokers, of at most 40"},
		{way: Ordered, repairedLate: 41, want: "41 messages repaired late, of at most 40"},
	} {
		r := &Result{Ceilings: ceilings}
		r.initRows(nil)
		r.addSweep(tc.way, tc.sweep, nil)
		r.add(1, nil, &verdict{counts: Counts{RepairedLate: tc.repairedLate}})

		r.judgeExceptions()

		got := strings.TrimPrefix(strings.Join(r.Findings, "; "), "too many excuses: ")
		if got != tc.want {
			t.Errorf("got the findings %q, want %q", got, tc.want)
		}
	}
}

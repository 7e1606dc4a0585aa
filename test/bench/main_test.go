//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/verify"
)

// TestOfPlain: the ratios to the plain handler are computed within each round,
// so a machine that gets slower does not change them.
func TestOfPlain(t *testing.T) {
	t.Parallel()
	var turns, plain []turn
	for _, speed := range []float64{1000, 100, 10} {
		turns = append(turns, turn{PerSecond: speed / 2, Service: 3000 / speed, Postgres: 1, WAL: 3, P99: 8})
		plain = append(plain, turn{PerSecond: speed, Service: 1000 / speed, Postgres: 2, WAL: 2, P99: 2})
	}
	turns[0].P99 = 20
	turns[1].P99 = 2

	want := quotients{
		PerSecond: ratio{.5, .5, .5},
		Service:   ratio{3, 3, 3},
		Postgres:  ratio{.5, .5, .5},
		WAL:       ratio{1.5, 1.5, 1.5},
		P99:       ratio{Median: 4, Min: 1, Max: 10},
	}
	if got := *quotientsOf(turns, plain); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := quotientsOf(turns, nil); got != nil {
		t.Errorf("without plain: got %+v", got)
	}
}

func TestWrongRunsFail(t *testing.T) {
	t.Parallel()
	lost := &verify.Findings{Classes: map[string]int{verify.Lost: 1}}
	r := results{
		Contenders: []outcome{{Name: "java", Found: lost}, {Name: "sql", ours: true, Found: &verify.Findings{}}},
	}
	if err := r.checkFindings(); err != nil {
		t.Errorf("what another program has lost: got the error %v", err)
	}

	r.Contenders[1].Found = lost
	if err := r.checkFindings(); err == nil || !strings.Contains(err.Error(), "sql") {
		t.Errorf("what the service has lost: got the error %v", err)
	}
}

func TestChooseNames(t *testing.T) {
	t.Parallel()
	all := new(bench).contenders()
	if _, err := choose(all, splitNames("plain,sq")); err == nil ||
		!strings.Contains(err.Error(), `no contender "sq"`) {
		t.Errorf("got the error %v", err)
	}

	chosen, err := choose(all, splitNames("outbox, plain"))
	if err != nil || len(chosen) != 2 || chosen[0].name != "outbox" {
		t.Errorf("got %d contenders, %v", len(chosen), err)
	}

	if chosen, err = choose(all, nil); err != nil || len(chosen) != len(all) {
		t.Errorf("without names: got %d contenders, %v", len(chosen), err)
	}
}

func TestIsSteady(t *testing.T) {
	t.Parallel()

	for _, c := range []struct {
		name  string
		costs []float64
		want  bool
	}{
		{"too few turns", []float64{1, 1, 1, 1, 1}, false},
		{"still compiling", []float64{3, 2.5, 2.2, 2, 1.9, 1.8}, false},
		{"a late gain", []float64{2, 2, 2, 2, 2, 1.2}, false},
		{"steady with noise", []float64{3, 2, 1, 1.1, 1, 1.2, 0.98, 1}, true},
	} {
		if got := isSteady(c.costs); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

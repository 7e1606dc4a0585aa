//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/cli/verify"
)

// TestOfPlain: the ratios to the plain handler are computed within each round, so a machine that gets slower does not change
// them.
func TestOfPlain(t *testing.T) {
	t.Parallel()
	var turns, plain []turn
	for _, speed := range []float64{1000, 100, 10} {
		turns = append(turns, turn{PerSecond: speed / 2, Service: 3000 / speed, Postgres: 1, WAL: 3, P99: 8})
		plain = append(plain, turn{PerSecond: speed, Service: 1000 / speed, Postgres: 2, WAL: 2, P99: 2})
	}
	if got, want := *quotientsOf(turns, plain), (quotients{PerSecond: .5, Service: 3, Postgres: .5, WAL: 1.5, P99: 4}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := quotientsOf(turns, nil); got != nil {
		t.Errorf("without plain: got %+v", got)
	}
}

func TestWrongRunsFail(t *testing.T) {
	t.Parallel()
	lost := &verify.Findings{Classes: map[string]int{verify.Lost: 1}}
	r := results{Contenders: []outcome{{Name: "java", Found: lost}, {Name: "sql", ours: true, Found: &verify.Findings{}}}}
	if err := r.wrong(); err != nil {
		t.Errorf("what another program has lost: got the error %v", err)
	}
	r.Contenders[1].Found = lost
	if err := r.wrong(); err == nil || !strings.Contains(err.Error(), "sql") {
		t.Errorf("what the service has lost: got the error %v", err)
	}
}

func TestChooseNames(t *testing.T) {
	t.Parallel()
	all := new(bench).contenders()
	if _, err := choose(all, names("plain,sq")); err == nil || !strings.Contains(err.Error(), `no contender "sq"`) {
		t.Errorf("got the error %v", err)
	}
	chosen, err := choose(all, names("outbox, plain"))
	if err != nil || len(chosen) != 2 || chosen[0].name != "outbox" {
		t.Errorf("got %d contenders, %v", len(chosen), err)
	}
	if chosen, err = choose(all, nil); err != nil || len(chosen) != len(all) {
		t.Errorf("without names: got %d contenders, %v", len(chosen), err)
	}
}

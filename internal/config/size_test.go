package config_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/selector"
)

// bytesToParse returns how much memory Parse allocates for that many kinds.
func bytesToParse(t *testing.T, kinds int) uint64 {
	t.Helper()
	text := []byte("kinds:\n")
	for i := range kinds {
		text = fmt.Appendf(text, "  k%[1]d:\n    topic: t%[1]d\n    local:\n      sql: insert into notes (id) values (@id)\n", i)
	}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := config.Parse("kinds.yaml", text, schemas, selector.Registry{}); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)

	return after.TotalAlloc - before.TotalAlloc
}

func TestManyKindsCostNoMoreEach(t *testing.T) {
	few := bytesToParse(t, 100)
	if got := bytesToParse(t, 1000); got > 15*few {
		t.Errorf("got %d bytes for 1,000 kinds, want about ten times the %d for 100", got, few)
	}
}

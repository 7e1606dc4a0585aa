package stacktest_test

import (
	"flag"
	"strconv"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// With -short, each function that would give a test a server skips the test.
// This test sets the flag itself, so it must not run in parallel.
func TestShortSkipsEachServer(t *testing.T) {
	setShort := func(value bool) {
		if err := flag.Set("test.short", strconv.FormatBool(value)); err != nil {
			t.Fatal(err)
		}
	}
	defer setShort(testing.Short())
	setShort(true)

	for name, ask := range map[string]func(testing.TB){
		"Shared":          func(tb testing.TB) { stacktest.Shared(tb) },
		"NewDatabase":     func(tb testing.TB) { stacktest.NewDatabase(tb) },
		"NewDatabaseLike": func(tb testing.TB) { stacktest.NewDatabaseLike(tb, "") },
		"NewMigrated":     func(tb testing.TB) { stacktest.NewMigrated(tb) },
		"Private":         func(tb testing.TB) { stacktest.Private(tb, devstack.Options{DatabaseOnly: true}) },
		"Guarded":         func(tb testing.TB) { stacktest.Guarded(tb, devstack.Options{}, nil) },
		"Lent":            func(tb testing.TB) { stacktest.Lent(tb, devstack.Options{DatabaseOnly: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			ask(t)
			t.Error("got a server, want the test skipped")
		})
	}
}

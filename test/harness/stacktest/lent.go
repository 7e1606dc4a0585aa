package stacktest

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/invariants"
)

// lentStack is a stack that [Lent] gives to one test at a time.
type lentStack struct {
	options string
	stack   *devstack.Stack
	release func()
}

// maxIdleStacks is the number of stacks that may wait for another test. Each needs a
// third of a gigabyte of memory.
const maxIdleStacks = 8

// lent has the stacks that no test is using, the one that has waited longest
// first. They end with the test binary.
var lent struct {
	sync.Mutex
	free []lentStack
}

// Lent lends a stack to one test, which may stop, kill and pause its processes.
// The next test with the same options gets the stack repaired, because starting
// a new one needs more CPU time. If the test has failed, the stack is not lent
// again.
//
// Lent also returns the URL of a new migrated database. It is on the shared
// server, unless the stack has its own; see [StartTemporary].
func Lent(tb testing.TB, o devstack.Options) (s *devstack.Stack, databaseURL string) {
	tb.Helper()
	SkipIfShort(tb)

	l := takeLent(tb, fmt.Sprintf("%+v", o), o)
	tb.Cleanup(func() {
		if !tb.Failed() {
			l.pauseBrokers()
			l = giveBack(l)
		}
		if l.release != nil {
			l.release()
		}
	})

	if l.stack.Options().BrokersOnly {
		return l.stack, NewMigrated(tb)
	}
	return l.stack, l.newMigrated(tb)
}

// newMigrated replaces the database of the last test by a new one, and returns
// its URL.
func (l lentStack) newMigrated(tb testing.TB) string {
	tb.Helper()

	const name = "test_lent"
	exec(tb, tb.Context(), l.stack.DatabaseURL(), "drop database if exists "+name+" with (force)")
	exec(tb, tb.Context(), l.stack.DatabaseURL(), "create database "+name+" template template0 strategy file_copy")

	u, err := url.Parse(l.stack.DatabaseURL())
	if err != nil {
		tb.Fatalf("parsing the stack's database URL: %v", err)
	}
	u.Path = "/" + name

	if err := migrations.Up(tb.Context(), u.String(), migrations.Core, migrations.Example); err != nil {
		tb.Fatal(err)
	}

	invariants.CheckAfter(tb, u.String())
	return u.String()
}

// takeLent returns a stack that is ready: a repaired one if that is possible,
// and otherwise a new one.
func takeLent(tb testing.TB, options string, o devstack.Options) lentStack {
	tb.Helper()

	if l, ok := takeFree(options); ok {
		if l.heal(tb.Context()) == nil {
			return l
		}
		l.release()
	}

	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()

	s, release, err := StartTemporary(ctx, killable(o))
	if err != nil {
		tb.Fatal(err)
	}

	return lentStack{options, s, release}
}

func takeFree(options string) (l lentStack, ok bool) {
	lent.Lock()
	defer lent.Unlock()

	i := slices.IndexFunc(lent.free, func(l lentStack) bool { return l.options == options })
	if i < 0 {
		return l, false
	}

	l = lent.free[i]
	lent.free = slices.Delete(lent.free, i, i+1)
	return l, true
}

// giveBack makes the stack available to other tests. If too many stacks wait,
// it returns the one that has waited longest, for the caller to end.
func giveBack(l lentStack) (surplus lentStack) {
	lent.Lock()
	defer lent.Unlock()

	lent.free = append(lent.free, l)
	if len(lent.free) > maxIdleStacks {
		surplus = lent.free[0]
		lent.free = slices.Delete(lent.free, 0, 1)
	}

	return surplus
}

func (l lentStack) heal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return l.stack.Heal(ctx)
}

// pauseBrokers pauses the brokers until the next test, because an idle broker needs a
// twentieth of a core. Slaves would lose their masters.
func (l lentStack) pauseBrokers() {
	if o := l.stack.Options(); !o.Slaves && !o.DatabaseOnly {
		for i := range o.Brokers {
			l.stack.Broker(i).Pause()
		}
	}
}

func releaseLent() {
	for _, l := range lent.free {
		l.release()
	}
}

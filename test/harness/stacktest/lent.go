package stacktest

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/migrations"
)

// lendable is a stack that [Lent] gives to one test at a time.
type lendable struct {
	options string
	stack   *devstack.Stack
	release func()
}

// idleMost is the number of stacks that may wait for another test. Each needs half a gigabyte of memory.
const idleMost = 5

// lent has the stacks that no test is using, the one that has waited longest first. They end with the test binary.
var lent struct {
	sync.Mutex
	free []lendable
}

// Lent lends a stack to one test, which may stop, kill and pause its processes. It also returns the URL of a new migrated
// database on this stack. After the test, the stack is repaired and lent to the next test with the same options, because starting
// a new one needs ten times the CPU time. If the test has failed, the stack is not lent again.
func Lent(tb testing.TB, o devstack.Options) (s *devstack.Stack, databaseURL string) {
	tb.Helper()
	key := fmt.Sprint(o.Brokers, o.Slaves, o.BrokerConfig, o.PostgresConfig, o.RocketMQVersion, o.HomeFiles)
	l := takeLent(tb, key, o)
	name := newName("test_")
	tb.Cleanup(func() {
		if !tb.Failed() && l.whole(name) {
			l.rest()
			l = giveBack(l)
		}
		if l.release != nil {
			l.release()
		}
	})
	if err := l.stack.Heal(tb.Context()); err != nil {
		tb.Fatal(err)
	}
	exec(tb, tb.Context(), l.stack.DatabaseURL(), "create database "+name+" template template0")
	u, err := url.Parse(l.stack.DatabaseURL())
	if err != nil {
		tb.Fatalf("parsing the stack's database URL: %v", err)
	}
	u.Path = "/" + name
	if err := migrations.Up(tb.Context(), u.String(), migrations.Core, migrations.Example); err != nil {
		tb.Fatal(err)
	}
	return l.stack, u.String()
}

func takeLent(tb testing.TB, options string, o devstack.Options) lendable {
	tb.Helper()
	lent.Lock()
	i := slices.IndexFunc(lent.free, func(l lendable) bool { return l.options == options })
	if i >= 0 {
		defer lent.Unlock()
		l := lent.free[i]
		lent.free = slices.Delete(lent.free, i, i+1)
		return l
	}
	lent.Unlock()
	ctx, cancel := context.WithTimeout(tb.Context(), startLimit)
	defer cancel()
	s, release, err := StartTemporary(ctx, killable(o))
	if err != nil {
		tb.Fatal(err)
	}
	return lendable{options, s, release}
}

// giveBack makes the stack available to other tests. If too many stacks wait, it returns the one that has waited longest, for the
// caller to end.
func giveBack(l lendable) (surplus lendable) {
	lent.Lock()
	defer lent.Unlock()
	lent.free = append(lent.free, l)
	if len(lent.free) > idleMost {
		surplus = lent.free[0]
		lent.free = slices.Delete(lent.free, 0, 1)
	}
	return surplus
}

// whole repairs the stack and removes the test's database. It returns true if the stack can be lent again.
func (l lendable) whole(database string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return l.stack.Heal(ctx) == nil && execute(ctx, l.stack.DatabaseURL(), "drop database "+database+" with (force)") == nil
}

// rest pauses the brokers until the next test, because an idle broker needs a twentieth of a core. Slaves would lose their masters.
func (l lendable) rest() {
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

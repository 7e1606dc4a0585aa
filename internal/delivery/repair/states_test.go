package repair

import (
	"reflect"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// In these tests, the queue was truncated at 100. It ends there during the hold, and
// at 200 afterwards. Unless a case says otherwise, the group's only consumer is
// connected and known, and the group has been quiet for a minute.

var tableNow = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func ago(seconds int) time.Time { return tableNow.Add(-time.Duration(seconds) * time.Second) }

type groupOption func(*txn.WatchedGroup)

func groupIn(state txn.GroupState, options ...groupOption) txn.WatchedGroup {
	g := txn.WatchedGroup{
		Group: "g", State: state, TruncationOffset: 100, Target: 100,
		Incarnation: "second", Consumers: []string{"a"}, QuietSince: ago(60),
	}
	for _, option := range options {
		option(&g)
	}

	return g
}

func resets(n int) groupOption        { return func(g *txn.WatchedGroup) { g.ResetsLeft = n } }
func target(n int64) groupOption      { return func(g *txn.WatchedGroup) { g.Target = n } }
func quietFor(s int) groupOption      { return func(g *txn.WatchedGroup) { g.QuietSince = ago(s) } }
func loweredAgo(s int) groupOption    { return func(g *txn.WatchedGroup) { g.LoweredAt = ago(s) } }
func knows(ids ...string) groupOption { return func(g *txn.WatchedGroup) { g.Consumers = ids } }
func refusedFor(why string) groupOption {
	return func(g *txn.WatchedGroup) { g.Refusal = why }
}

func passed(seconds int, to int64) groupOption {
	return func(g *txn.WatchedGroup) { g.PassedAt, g.PassedTo = ago(seconds), to }
}

func markedHidden(g *txn.WatchedGroup)      { g.Hidden = true }
func earlierTruncation(g *txn.WatchedGroup) { g.TruncationOffset, g.Target = 50, 50 }
func startedOver(g *txn.WatchedGroup)       { g.Incarnation, g.QuietSince = "third", time.Time{} }

type seenOption func(*observation)

func seen(e event, offset int64, options ...seenOption) observation {
	o := observation{
		event: e, now: tableNow, incarnation: "second", truncationOffset: 100, end: 200,
		offset: offset, consumers: []string{"a"},
	}
	for _, option := range options {
		option(&o)
	}

	return o
}

func connected(ids ...string) seenOption { return func(o *observation) { o.consumers = ids } }

func held(o *observation)         { o.held, o.end = true, 100 }
func nothingNew(o *observation)   { o.end = 100 }
func refilled(o *observation)     { o.refilled = true }
func stopped(o *observation)      { o.consumers = nil }
func behindProxy(o *observation)  { o.consumers, o.hidden = nil, true }
func inGo(o *observation)         { o.dropsResets = true }
func quiet(o *observation)        { o.quiet = true }
func denied(o *observation)       { o.refusal = "denied" }
func noOffset(o *observation)     { o.offsetUnknown = true }
func afterRestart(o *observation) { o.incarnation = "third" }

func TestNextState(t *testing.T) {
	const (
		atRisk = txn.GroupAtRisk
		pinned = txn.GroupPinned
		moved  = txn.GroupMoved
		taken  = txn.GroupResetTaken
		stable = txn.GroupStable
		done   = txn.GroupDone
	)

	for _, tc := range []struct {
		name string
		from txn.WatchedGroup
		seen observation
		to   txn.WatchedGroup
		due  action
	}{
		// At risk.
		{
			"a group at the truncation stays",
			groupIn(atRisk, resets(1)), seen(eventChecked, 100),
			groupIn(atRisk, resets(1)), actionNone,
		},
		{
			"a running group beyond the truncation is reset",
			groupIn(atRisk, resets(1)), seen(eventChecked, 101),
			groupIn(atRisk, resets(1), quietFor(0)), actionReset,
		},
		{
			"a stopped group is lowered",
			groupIn(atRisk, resets(1)), seen(eventChecked, 150, stopped),
			groupIn(atRisk, resets(1), quietFor(0), knows()), actionLower,
		},
		{
			"the target follows a slow consumer",
			groupIn(atRisk, resets(1)), seen(eventChecked, 90),
			groupIn(atRisk, resets(1), target(90)), actionNone,
		},
		{
			"a slow consumer that the broker has corrected is reset during the hold",
			groupIn(atRisk, resets(1), target(90)), seen(eventChecked, 100, held),
			groupIn(atRisk, resets(1), target(90)), actionReset,
		},
		{
			"an offset beyond the end shows that the group has read all survivors",
			groupIn(atRisk, resets(1), target(90)), seen(eventChecked, 110, held),
			groupIn(atRisk, resets(1), quietFor(0)), actionReset,
		},
		{
			"a hidden consumer is reset during the hold",
			groupIn(atRisk, resets(1), knows()), seen(eventChecked, 100, held, behindProxy),
			groupIn(atRisk, resets(1), knows()), actionReset,
		},
		{
			"a pull reveals a hidden consumer",
			groupIn(atRisk, resets(1)), seen(eventHiddenPull, 100, held, stopped),
			groupIn(atRisk, resets(1), markedHidden), actionNone,
		},
		{
			"lowering leaves the risk",
			groupIn(atRisk, resets(1), loweredAgo(15)), seen(eventLowered, 150, stopped),
			groupIn(atRisk, resets(1), loweredAgo(0)), actionNone,
		},
		{
			"an overwritten offset reveals a hidden consumer",
			groupIn(atRisk, resets(1), loweredAgo(14)), seen(eventLowered, 150, stopped),
			groupIn(atRisk, resets(1), loweredAgo(0), markedHidden), actionReset,
		},
		{
			"a reset replaces a refused lowering",
			groupIn(atRisk, resets(1)), seen(eventLowerRefused, 150, stopped, denied),
			groupIn(atRisk, resets(1)), actionReset,
		},
		{
			"an operator's reset ends the watch",
			groupIn(atRisk, resets(1)), seen(eventOverruled, 150, stopped),
			groupIn(done, resets(1)), actionNone,
		},
		{
			"the first of two resets leaves the risk",
			groupIn(atRisk, resets(2)), seen(eventReset, 150),
			groupIn(atRisk, resets(1)), actionNone,
		},
		{
			"the last reset ends the risk",
			groupIn(atRisk, resets(1)), seen(eventReset, 150),
			groupIn(moved), actionNone,
		},
		{
			"the reset of a hidden consumer counts as its join",
			groupIn(atRisk, resets(1)), seen(eventReset, 150, behindProxy),
			groupIn(moved, quietFor(0)), actionNone,
		},

		// Pinned.
		{
			"a reset pins a group in Go",
			groupIn(atRisk, resets(6)), seen(eventReset, 150, inGo),
			groupIn(pinned, resets(5), quietFor(0)), actionNone,
		},
		{
			"the hold makes a pin unnecessary",
			groupIn(atRisk, resets(1)), seen(eventReset, 110, inGo, held),
			groupIn(moved), actionNone,
		},
		{
			"the hold does not protect an earlier truncation",
			groupIn(atRisk, resets(6), earlierTruncation), seen(eventReset, 80, inGo, held),
			groupIn(pinned, resets(5), earlierTruncation, quietFor(0)), actionNone,
		},
		{
			"a pin is renewed",
			groupIn(pinned, resets(5)), seen(eventChecked, 100, inGo),
			groupIn(pinned, resets(5)), actionRenew,
		},
		{
			"a pin lasts while an old pull can wait",
			groupIn(pinned, resets(5), quietFor(29)), seen(eventRenewed, 100, inGo),
			groupIn(pinned, resets(5), quietFor(29)), actionNone,
		},
		{
			"a quiet pin ends",
			groupIn(pinned, resets(5), quietFor(30)), seen(eventRenewed, 100, inGo),
			groupIn(moved, quietFor(30)), actionNone,
		},
		{
			"a pin moves no group forward",
			groupIn(pinned, resets(5)), seen(eventChecked, 100-maxPrefetch, inGo),
			groupIn(moved), actionNone,
		},
		{
			"a new consumer keeps the pin",
			groupIn(pinned, resets(1)), seen(eventChecked, 100, inGo, connected("b")),
			groupIn(pinned, resets(6), quietFor(0), knows("b")), actionRenew,
		},
		{
			"a pin is not renewed while its consumers are away",
			groupIn(pinned, resets(5)), seen(eventChecked, 100, stopped),
			groupIn(pinned, resets(5), knows()), actionNone,
		},
		{
			"a group that escapes its last pin needs an operator",
			groupIn(pinned), seen(eventChecked, 150, inGo),
			groupIn(done, quietFor(0), refusedFor(whyUnpinnable)), actionAlert,
		},

		// Moved, and reset taken.
		{
			"a moved group reads on",
			groupIn(moved, quietFor(11)), seen(eventChecked, 150),
			groupIn(moved, quietFor(11), passed(0, 150)), actionNone,
		},
		{
			"a quiet group becomes stable",
			groupIn(moved, quietFor(12), passed(5, 120)), seen(eventChecked, 150),
			groupIn(stable, quietFor(12), passed(5, 120)), actionNone,
		},
		{
			"an offset beyond the end is reset again",
			groupIn(moved), seen(eventChecked, 110, held),
			groupIn(moved, quietFor(0)), actionReset,
		},
		{
			"a new consumer needs one reset during the hold",
			groupIn(moved), seen(eventChecked, 100, held, inGo, connected("a", "b")),
			groupIn(atRisk, resets(1), quietFor(0), knows("a", "b")), actionNone,
		},
		{
			"a restart erases the reset",
			groupIn(moved, markedHidden), seen(eventChecked, 100, stopped, afterRestart),
			groupIn(atRisk, resets(1), startedOver, knows()), actionNone,
		},
		{
			"a hidden consumer takes its reset",
			groupIn(moved), seen(eventResetTaken, 100, held, behindProxy),
			groupIn(taken, quietFor(0)), actionNone,
		},

		// The end of the hold.
		{
			"a corrected group is stable without a reset",
			groupIn(atRisk, resets(1)), seen(eventHoldEnded, 100, quiet),
			groupIn(stable, passed(0, 100)), actionNone,
		},
		{
			"a stopped group stays at risk",
			groupIn(atRisk, resets(1)), seen(eventHoldEnded, 100, quiet, stopped),
			groupIn(atRisk, resets(1)), actionNone,
		},
		{
			"a group that is not quiet is at risk again",
			groupIn(moved), seen(eventHoldEnded, 100),
			groupIn(atRisk, resets(1)), actionNone,
		},
		{
			"a hidden consumer that has taken its reset is stable",
			groupIn(taken), seen(eventHoldEnded, 100, quiet, behindProxy),
			groupIn(stable, passed(0, 100)), actionNone,
		},
		{
			"a hidden consumer whose reset waits is not stable",
			groupIn(moved), seen(eventHoldEnded, 100, quiet, behindProxy),
			groupIn(moved), actionNone,
		},
		{
			"a pin outlasts the hold",
			groupIn(pinned, earlierTruncation), seen(eventHoldEnded, 50, quiet, inGo),
			groupIn(pinned, earlierTruncation, passed(0, 50)), actionNone,
		},

		// Stable.
		{
			"a stable group survives a restart, and keeps its consumers",
			groupIn(stable), seen(eventChecked, 100, stopped, afterRestart),
			groupIn(stable), actionNone,
		},
		{
			"a second consumer brings two resets",
			groupIn(stable, passed(45, 120)), seen(eventChecked, 150, connected("a", "b")),
			groupIn(atRisk, resets(2), passed(45, 120), quietFor(0), knows("a", "b")), actionReset,
		},
		{
			"a group that has read on is done, whoever joins",
			groupIn(stable, passed(46, 120)), seen(eventChecked, 150, connected("b")),
			groupIn(done, passed(46, 120)), actionNone,
		},
		{
			"a stable group in a refilled queue is done at once",
			groupIn(stable), seen(eventChecked, 150, refilled),
			groupIn(done, passed(0, 150)), actionNone,
		},
		{
			"an offset beyond the end is an old position",
			groupIn(stable), seen(eventChecked, 250),
			groupIn(moved, quietFor(0)), actionReset,
		},

		// Refusals.
		{
			"the broker can still correct a refused group during the hold",
			groupIn(atRisk, resets(1)), seen(eventResetRefused, 110, held, denied),
			groupIn(atRisk, resets(1), refusedFor("denied")), actionNone,
		},
		{
			"a refused move is not tried again",
			groupIn(atRisk, resets(1), refusedFor("denied")), seen(eventChecked, 110, held),
			groupIn(atRisk, resets(1), refusedFor("denied"), quietFor(0)), actionNone,
		},
		{
			"a refused group that is still ahead after the hold needs an operator",
			groupIn(atRisk, resets(1), refusedFor("denied")), seen(eventHoldEnded, 110, nothingNew),
			groupIn(done, resets(1), refusedFor("denied")), actionAlert,
		},
		{
			"a group without an offset needs an operator",
			groupIn(atRisk, resets(1)), seen(eventChecked, 100, noOffset, denied),
			groupIn(done, resets(1), refusedFor("denied"), quietFor(0)), actionAlert,
		},
		{
			"a refilled queue needs no operator",
			groupIn(atRisk, resets(1)), seen(eventResetRefused, 150, refilled, denied),
			groupIn(done, resets(1), refusedFor("denied")), actionNone,
		},
		{
			"refilling does not cover an earlier truncation",
			groupIn(atRisk, resets(1), earlierTruncation), seen(eventResetRefused, 150, refilled, denied),
			groupIn(done, resets(1), earlierTruncation, refusedFor("denied")), actionAlert,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, due := nextState(tc.from, tc.seen)
			if !reflect.DeepEqual(got, tc.to) || due != tc.due {
				t.Errorf("got  %q and %+v\nwant %q and %+v", due, got, tc.due, tc.to)
			}
		})
	}
}

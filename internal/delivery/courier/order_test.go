package courier

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

func TestDeliverKeepsOrder(t *testing.T) {
	for name, tc := range map[string]struct {
		world   *world
		claims  string
		visible string
		log     []string // in order for one key, sorted for several
	}{
		"half messages in their order": {
			&world{}, "1h/k 2h/k 3h/k", "1 2 3", []string{"commit 1", "commit 2", "commit 3"},
		},
		"a stuck message stops its key": {
			&world{StuckID: "2"},
			"1h/k 2h/k 3h/k 4/k",
			"1",
			[]string{"commit 1", "commit 2", "give 3 4 back"},
		},
		"rows without half messages together": {&world{}, "1/k 2/k", "1 2", []string{"send 1 2"}},
		"one of either sort waits for the other": {
			&world{}, "1h/k 2/k 3h/k", "1 2 3", []string{"commit 1", "send 2", "commit 3"},
		},
		"so does one in another queue": {
			&world{}, "1/k 2@/k 3/k", "1 2 3", []string{"send 1", "send 2", "send 3"},
		},
		"and not when the one before is stuck": {
			&world{StuckID: "1"}, "1/k 2@/k 3/k", "", []string{"send 1", "give 2 3 back"},
		},
		"other keys go on": {
			&world{StuckID: "1"},
			"1h/k 2h/k 3h/m 4/m 5/n",
			"3 4 5",
			[]string{"commit 1", "commit 3", "give 2 back", "send 4", "send 5"},
		},
		"a refused one holds up its key": {
			&world{RefusedID: "2"},
			"1/k 2/k 3@/m",
			"1 3",
			[]string{"park 2: " + deliverytest.TooLarge, "send 1", "send 1 2", "send 2", "send 3"},
		},
		"leases get too old": {
			&world{SendTime: timing.WriteTimeout/2 + 1},
			"1h/k 2h/k 3h/k 4h/k",
			"1 2",
			[]string{"commit 1", "renew 2", "commit 2", "give 3 4 back"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				claims := deliverytest.Claims(strings.Fields(tc.claims)...)

				visible := setup(tc.world).Deliver(t.Context(), claims)
				if got := strings.Join(slices.Sorted(maps.Keys(visible)), " "); got != tc.visible {
					t.Errorf("got the visible messages %q, want %q", got, tc.visible)
				}

				calls := tc.world.Calls("look", "mark", "event")
				if strings.Contains(tc.claims, "/m") {
					slices.Sort(calls)
				}
				deliverytest.WantCalls(t, calls, tc.log...)
			})
		})
	}
}

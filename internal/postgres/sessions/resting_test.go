package sessions

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d demand
		for _, tc := range []struct {
			perSecond int
			wantLow   bool
		}{{20, true}, {200, false}, {20, true}} {
			for range 4 * tc.perSecond {
				d.add()
				time.Sleep(time.Second / time.Duration(tc.perSecond))
			}

			if got := d.isLow(); got != tc.wantLow {
				t.Errorf("at %d uses a second: got low: %t, want %t", tc.perSecond, got, tc.wantLow)
			}
		}
	})
}

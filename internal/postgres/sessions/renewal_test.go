package sessions

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestOneCallerRenewsTheStanding: the others use the last result, unless it is much too
// old, or a sign of a restore has ended it.
func TestOneCallerRenewsTheStanding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s standing
		check := func(who string, want bool) {
			t.Helper()
			if got, _ := s.last(); got != want {
				t.Errorf("%s: got usable: %t, want %t", who, got, want)
			}
		}

		s.expires = time.Now().Add(standingTTL)
		check("a caller before the end", true)

		time.Sleep(standingTTL)
		check("the first caller after the end", false)
		check("the second caller", true)

		time.Sleep(standingTTL)
		check("a caller beside a stuck renewal", false)

		s.expires = time.Now()
		s.expire()
		check("a caller after a sign", false)
	})
}

package txn

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestMayBePassedOn(t *testing.T) {
	month := time.Date(2026, 3, 1, 0, 0, 0, 0, time.FixedZone("Kathmandu", (5*60+45)*60))
	const age = 100*time.Hour + 123*time.Millisecond
	id := fmt.Sprintf("0A0000010001FFFFFFFF%08X0001", age.Milliseconds())

	for delay, want := range map[time.Duration]bool{
		-time.Second:              false, // ids run ahead of the clock in a burst
		0:                         false,
		4 * time.Second:           false,
		6 * time.Second:           true,
		3*time.Hour + time.Minute: true,
	} {
		h := Half{UniqKey: id, StoredAt: month.Add(age + delay)}
		if got := h.MayBePassedOn(); got != want {
			t.Errorf("sent after %s: got %t, want %t", delay, got, want)
		}
	}
}

func TestPassedOnClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var claims PassedOnClaims
		wantCalled := func(when string, want bool, commit func() error) {
			t.Helper()
			if got, _ := claims.Commit(Message{}, Half{}, time.Minute, commit); got != want {
				t.Errorf("%s: got a call: %t, want %t", when, got, want)
			}
		}
		succeed := func() error { return nil }

		wantCalled("at first", true, func() error {
			wantCalled("during a commit", false, succeed)
			return errors.New("no answer")
		})
		wantCalled("after a failure", true, succeed)
		wantCalled("after a success", false, succeed)

		<-time.After(time.Minute)
		synctest.Wait()
		wantCalled("after the lease", true, succeed)
	})
}

package faults

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestCrowdedCrashFailsWhenItsTimeIsOver(t *testing.T) {
	for _, tc := range []struct {
		pendingFor time.Duration
		queryErr   error
		want       string
	}{
		{pendingFor: time.Minute, want: "<nil>"},
		{pendingFor: time.Hour, want: "after 2m0s: 7 messages from before the crash are pending"},
		{queryErr: errors.New("no database"), want: "after 2m0s: no database"},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, _, err := awaitAdopted(t.Context(), time.Now(), func(_ context.Context, killed time.Time) (int, error) {
				if time.Since(killed) < tc.pendingFor {
					return 7, nil
				}
				return 0, tc.queryErr
			})

			if got := fmt.Sprint(err); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}

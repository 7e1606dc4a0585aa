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
		otherFault time.Duration
		queryErr   error
		want       string
	}{
		{pendingFor: time.Minute, want: "<nil>"},
		{pendingFor: time.Hour, want: "2m0s after the last fault: 7 messages from before the crash are pending"},
		{pendingFor: 6 * time.Minute, otherFault: 5 * time.Minute, want: "<nil>"},
		{
			pendingFor: 8 * time.Minute,
			otherFault: 5 * time.Minute,
			want:       "2m0s after the last fault: 7 messages from before the crash are pending",
		},
		{queryErr: errors.New("no database"), want: "2m0s after the last fault: no database"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := new(world)
			w.active.begin() // the crash
			w.active.begin()
			time.AfterFunc(tc.otherFault, w.active.end)

			_, _, err := w.awaitAdopted(t.Context(), time.Now(), func(_ context.Context, killed time.Time) (int, error) {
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

package await

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimitGrowsWithTheLoad(t *testing.T) {
	for load, want := range map[float64]time.Duration{1: 10 * time.Second, 4: 40 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()

			err := poll(10*time.Second, func() float64 { return load }, func() error { return errors.New("never") })

			if got := time.Since(began).Round(time.Second); err == nil || got != want {
				t.Errorf("with %v threads per core: got %v after %s, want an error after %s", load, err, got, want)
			}
		})
	}
}

package quota_test

import (
	"testing"
	"testing/synctest"

	"github.com/txsvc/txsvc/internal/util/quota"
)

func TestShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := quota.New(10)
		first := pool.Share()
		second := pool.Share()
		if !first.Grow(8) || second.Grow(3) || pool.Held() != 8 {
			t.Fatalf("got %d bytes held, want the first 8 and not the next 3", pool.Held())
		}

		go func() { _ = second.Wait(t.Context(), 5) }()
		for _, step := range []struct{ keep, want int }{{8, 8}, {6, 6}, {5, 10}, {0, 5}} {
			first.Keep(step.keep)
			synctest.Wait()
			if got := pool.Held(); got != int64(step.want) {
				t.Errorf("the first share keeps %d bytes: got %d held, want %d", step.keep, got, step.want)
			}
		}
	})
}

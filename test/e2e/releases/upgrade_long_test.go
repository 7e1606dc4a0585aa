//go:build long

package releases

import "testing"

func TestUpgradeFromEarlierReleases(t *testing.T) {
	t.Parallel()

	for _, r := range releases[:len(releases)-1] {
		t.Run(r.commit, func(t *testing.T) {
			t.Parallel()
			testUpgrade(t, r)
		})
	}
}

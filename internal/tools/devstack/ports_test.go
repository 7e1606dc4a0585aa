package devstack_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// A port is chosen only once, even while no server listens on it. Among 600
// random ports, about ten would be equal.
func TestPortsAreChosenOnce(t *testing.T) {
	chosen := make(map[int]bool)
	for range 300 {
		ports, err := devstack.FreePorts(1, 0, 1)
		if err != nil {
			t.Fatal(err)
		}

		for _, port := range []int{ports[0], ports[0] + 1} {
			if chosen[port] {
				t.Fatalf("port %d was chosen twice", port)
			}
			chosen[port] = true
		}
	}
}

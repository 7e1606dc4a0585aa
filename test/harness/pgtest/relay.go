package pgtest

import (
	"os"
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgrelay"
)

func freePort(t *testing.T) string {
	t.Helper()

	port, err := pgrelay.FreePort(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	return port
}

// startRelay starts a program that stands in front of the database, and waits until it
// listens at the address. The signal stops it when the test ends.
func startRelay(t *testing.T, program string, signal os.Signal, address string, args ...string) {
	t.Helper()

	stop, err := pgrelay.Start(t.Context(), program, signal, address, args...)
	if err != nil {
		t.Fatal(err)
	}
	stopAtEnd(t, program, stop)
}

func stopAtEnd(t *testing.T, program string, stop pgrelay.Stop) {
	t.Cleanup(func() {
		log := stop()
		if t.Failed() {
			t.Logf("%s: %s", program, log)
		}
	})
}

// Package await lets tests wait for events. It checks repeatedly until the event has happened or the time is over.
package await

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// The pause between two checks grows, so that many waiting tests leave the CPU to others.
const shortest, longest = time.Millisecond, 100 * time.Millisecond

// Success calls check until it returns nil. When the limit is over, the test fails with the last error.
func Success(tb testing.TB, limit time.Duration, check func() error) {
	tb.Helper()
	if err := Poll(limit, check); err != nil {
		tb.Fatal(err)
	}
}

// True polls the condition until it is true. When the limit is over, the test fails with "waiting for: " + what.
func True(tb testing.TB, limit time.Duration, what string, holds func() bool) {
	tb.Helper()
	Success(tb, limit, func() error {
		if !holds() {
			return errors.New("waiting for: " + what)
		}
		return nil
	})
}

// Poll is [Success] without a test. It returns the last error.
func Poll(limit time.Duration, check func() error) error {
	deadline := time.Now().Add(limit)
	for pause := shortest; ; pause = min(2*pause, longest) {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %s still: %w", limit, err)
		}
		time.Sleep(pause)
	}
}

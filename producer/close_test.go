//go:build full || long

package producer_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/patient"
)

// The broker answers each request, but needs longer than the interval of the probes,
// as it does on a busy host after a restart.
func TestCloseBesideSlowBroker(t *testing.T) {
	t.Parallel()

	latency := patient.Timing().ProbeInterval * 6 / 5
	s := loseCommits(t, 1, func(_ []byte, pass func()) { time.AfterFunc(latency, pass) })

	s.finish(s.Producer)
	s.awaitVisible(10*time.Second, s.results...)
}

// Close runs out of time, and names the message that the broker has not confirmed.
func TestCloseNamesWhatIsLeft(t *testing.T) {
	t.Parallel()

	var log bytes.Buffer // read only after Close
	s := loseCommitsWithLog(t, 1, func(frame []byte, pass func()) {
		if !isClaimLookup(frame) {
			pass()
		}
	}, slog.New(slog.NewTextHandler(&log, nil)))

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	err := s.Close(ended)

	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "1 committed messages are left") {
		t.Errorf("got the error %v, want one that counts the message", err)
	}
	if want := `left to a check-back" message_id=` + s.results[0].MessageID; !strings.Contains(log.String(), want) {
		t.Errorf("got the log %s, want %s", &log, want)
	}
}

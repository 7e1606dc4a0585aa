package scheduled

import (
	"testing"
	"time"
)

// The messages that a pass has missed wait for its end, so no throttle may keep the
// pass from ending.
func TestPassEndsDespiteThrottles(t *testing.T) {
	for name, tt := range map[string]struct {
		throttles []time.Duration
		want      time.Duration
	}{
		"short throttles add up": {[]time.Duration{time.Second, 2 * time.Second}, 3 * time.Second},
		"a stalled search":       {[]time.Duration{time.Hour}, 10 * time.Second},
		"a busy key":             {[]time.Duration{4 * time.Second, 4 * time.Second, 4 * time.Second}, 10 * time.Second},
	} {
		began := time.Now()
		p := newPass(began, time.Time{})
		for _, throttle := range tt.throttles {
			p.extend(throttle)
		}

		if p.hasEnded(began.Add(tt.want-1)) || !p.hasEnded(began.Add(tt.want)) {
			t.Errorf("%s: got a pass of %s, want %s", name, p.endsAt.Sub(began), tt.want)
		}
	}
}

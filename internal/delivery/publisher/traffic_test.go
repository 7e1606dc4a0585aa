package publisher

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
)

func TestModes(t *testing.T) {
	var (
		nothing   = pollResult{}
		announced = pollResult{hasMessages: true, isAnnounced: true, sent: 1}
		missed    = pollResult{hasMessages: true, sent: 1}
		led       = pollResult{hasMessages: true, hasLeader: true}
		ledSparse = pollResult{hasMessages: true, hasLeader: true, isAnnounced: true}
		// Notifications come while this replica sends a backlog.
		backlog = pollResult{hasMessages: true, isAnnounced: true}
	)
	dense := func(r pollResult) []pollResult { return slices.Repeat([]pollResult{r}, 21) }

	type result struct {
		mode   mode
		action notifications
		state  worker.State
	}
	for name, tc := range map[string]struct {
		from  mode
		age   time.Duration // of that mode
		polls []pollResult
		want  result
	}{
		"just turned on":       {modeListening, 0, []pollResult{nothing}, result{modeListening, keep, worker.Quiet}},
		"no traffic":           {modeListening, time.Second, []pollResult{nothing}, result{modeListening, keep, worker.Asleep}},
		"sparse traffic":       {modeListening, time.Hour, []pollResult{announced}, result{modeListening, keep, worker.Active}},
		"sparse with a leader": {modeListening, time.Hour, []pollResult{ledSparse}, result{modeListening, keep, worker.Quiet}},
		"no notification":      {modeListening, time.Hour, []pollResult{missed}, result{modePolling, keep, worker.Active}},
		"dense traffic":        {modeListening, time.Hour, dense(announced), result{modePolling, turnOff, worker.Active}},
		"dense in a backlog":   {modeListening, time.Hour, dense(backlog), result{modePolling, turnOff, worker.Active}},
		"dense with a leader":  {modeListening, time.Hour, []pollResult{led}, result{modeStandby, keep, worker.Quiet}},

		"a short break":       {modePolling, 9 * time.Second, []pollResult{nothing}, result{modePolling, keep, worker.Active}},
		"a long break":        {modePolling, 10 * time.Second, []pollResult{nothing}, result{modePolling, turnOn, worker.Active}},
		"messages still wait": {modePolling, time.Hour, []pollResult{missed}, result{modePolling, keep, worker.Active}},
		"the leader sends":    {modePolling, 0, []pollResult{led}, result{modeStandby, keep, worker.Quiet}},

		"the leader pauses":  {modeStandby, 0, []pollResult{missed}, result{modeStandby, keep, worker.Quiet}},
		"the leader is gone": {modeStandby, time.Second, []pollResult{nothing}, result{modePolling, keep, worker.Active}},
	} {
		synctest.Test(t, func(t *testing.T) {
			traffic := newTraffic()
			traffic.enter(tc.from)
			time.Sleep(tc.age)

			var got result
			for _, found := range tc.polls {
				got.action = traffic.observe(found)
				got.mode = traffic.mode
				got.state = traffic.state(found, 0)
			}

			if got != tc.want {
				t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
			}
		})
	}
}

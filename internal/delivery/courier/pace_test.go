package courier

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

func TestSlowBrokers(t *testing.T) {
	const ms = time.Millisecond

	for name, tc := range map[string]struct {
		a, b, later time.Duration
		errOfB      error
		want        []string
	}{
		"one is slow":           {a: 55 * ms, b: 15 * ms, want: []string{"a"}},
		"a little slower":       {a: 45 * ms, b: 15 * ms},
		"both are far away":     {a: 300 * ms, b: 200 * ms},
		"the other one refuses": {a: 200 * ms, errOfB: deliverytest.ErrBusy},
		"long ago":              {a: 200 * ms, b: 15 * ms, later: answerTTL},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &pace{margin: txn.DefaultTiming().PaceMargin, byBroker: make(map[string]*brokerPace)}

			end := p.begin("a")
			time.Sleep(tc.a)
			end(nil)

			end = p.begin("b")
			time.Sleep(tc.b)
			end(tc.errOfB)

			time.Sleep(tc.later)
			if got := p.slow(); !slices.Equal(got, tc.want) {
				t.Errorf("%s: got %v, want %v", name, got, tc.want)
			}
		})
	}
}

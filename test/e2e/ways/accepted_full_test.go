//go:build full || long

package ways

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAcceptedBehindProxy is TestAcceptedIsVisible with the limits of a proxy.
// A refused time of delivery names its reason.
func TestAcceptedBehindProxy(t *testing.T) {
	t.Parallel()
	e, proxy := e2e.NewProxiedEnv(t)
	delayed := e.Topic + "-delayed"
	share := remoting.QueueData{Broker: "broker-a", Read: 1, Write: 1, Perm: remoting.PermRead | remoting.PermWrite}
	await.Success(t, servicetest.ReadyTimeout, func() error {
		return e.MQ.Admin().ChangeTopic(t.Context(), delayed, share, "+message.type=DELAY")
	})

	e.Config = e.WriteConfig(strings.Replace(fmt.Sprintf(e2e.KindsOfEachWay, e.Topic), "topics: {",
		"topics: {"+delayed+": {}, ", 1))
	w := offerer{Env: e, s: e.Start("TXSVC_PROXY=" + proxy.GRPC).Ready()}
	e.AwaitTopic()

	// The service adds three, and leaves out the trace context.
	for n, want := range map[int]bool{125: true, 126: false} {
		if got := w.publishWith("", someTrace,
			`'k', 'x', properties => (SELECT jsonb_object_agg(n, 'x') FROM generate_series(1, $1::int) n)`,
			n); got != want {
			t.Errorf("%d properties: accepted: %t, want %t", n, got, want)
		}
	}

	w.offerExtremes(true)

	for _, tc := range []struct {
		mode  string
		ahead time.Duration
		want  string
	}{
		{"sync", 48 * time.Hour, "further ahead than the proxy accepts"},
		{"async", 48 * time.Hour, "further ahead than the proxy accepts"},
		{"oneway", 48 * time.Hour, "further ahead than the proxy accepts"},
		{"sync", time.Hour, "timerWheelEnable is off"},
	} {
		a := w.s.MustPost("/v1/messages", fmt.Sprintf(
			`{"topic": %q, "shard_key": "k", "body": 1, "mode": %q, "deliver_at": %q}`,
			delayed, tc.mode, time.Now().Add(tc.ahead).Format(time.RFC3339)), http.StatusBadRequest)
		if !strings.Contains(a.Raw, `"pointer":"/deliver_at"`) || !strings.Contains(a.Raw, tc.want) {
			t.Errorf("%s, %v ahead: got %s, want /deliver_at and %q", tc.mode, tc.ahead, a.Raw, tc.want)
		}
	}
}

package proxy

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// A broker is known as long as any topic lists it. Each letter is a broker.
func TestProxiedBrokersFollowTheRoutes(t *testing.T) {
	t.Parallel()
	p := New(nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler))

	for _, step := range []struct{ topic, brokers, want string }{
		{"t", "ba", "ab"},
		{"u", "bc", "abc"},
		{"t", "a", "abc"},
		{"u", "", "a"},
		{"u", "", "a"},
		{"t", "", ""},
	} {
		var route *knownRoute
		if step.brokers != "" {
			route = &knownRoute{Route: &wire.Route{}}
			for _, name := range step.brokers {
				route.Brokers = append(route.Brokers, wire.Share{Broker: string(name)})
			}
		}

		p.replaceRoute(step.topic, route)
		if got := strings.Join(p.Brokers(), ""); got != step.want {
			t.Errorf("with %s on %q: got the brokers %q, want %q", step.topic, step.brokers, got, step.want)
		}
	}
}

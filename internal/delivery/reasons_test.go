package delivery

import (
	"testing"
	"testing/synctest"

	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// TestExplain: the present state of a broker replaces the reason that a row has
// stored.
func TestExplain(t *testing.T) {
	for name, tc := range map[string]struct {
		world                *world
		proxied, noTopics    bool
		before               func(*Service)
		broker, stored, want string
	}{
		"all is well":        {world: &world{}, broker: "a"},
		"its own failure":    {world: &world{}, broker: "a", stored: "busy", want: "busy"},
		"the broker is back": {world: &world{}, broker: "a", stored: txn.SilentBrokerReason("a")},
		"the broker has left": {
			world:  &world{Silent: "a"},
			broker: "a",
			stored: "busy",
			want:   txn.SilentBrokerReason("a"),
		},
		"retired": {
			world: &world{Silent: "a", Retired: []string{"a"}}, broker: "a", stored: txn.SilentBrokerReason("a"),
			want: "broker a is retired, so the message gets another queue",
		},
		"not stored": {
			world:  &world{Full: "a"},
			broker: "a",
			want:   "broker a cannot store messages as safely as it is configured to",
		},
		"silent proxy":      {world: &world{Silent: "a"}, proxied: true, broker: "a", want: silentProxy},
		"the proxy is back": {world: &world{}, proxied: true, broker: "a", stored: silentProxy},
		"behind the proxy": {
			world:   &world{Full: "a"},
			proxied: true,
			broker:  "a",
			want:    "the proxy cannot connect to broker a",
		},
		"paused topic": {
			world:  &world{},
			broker: "a",
			before: func(s *Service) {
				s.health.PauseTopic(txn.Group{Broker: "a", Topic: "t"}, deliverytest.ErrNoQueue)
			},
			want: "the topic pauses after a failed send: no queue",
		},
		"published, and all is well": {world: &world{}},
		"published, and no broker takes it": {
			world: &world{}, before: func(s *Service) {
				for _, broker := range s.broker.Brokers() {
					s.health.PauseTopic(txn.Group{Broker: broker, Topic: "t"}, deliverytest.ErrUnsent)
				}
			},
			want: "no broker takes messages of topic t now; /readyz gives the reason",
		},
		"published to a removed topic": {
			world: &world{}, noTopics: true,
			want: "topic t is not in this service's configuration; the message waits for a service that has the topic",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := setup(tc.world, func(p *Ports) {
				if !tc.noTopics {
					p.Topics = []publisher.Topic{{Declared: txn.DeclaredTopic{Name: "t"}}}
				}
				if tc.proxied {
					p.Index = nil
				}
			})
			if tc.before != nil {
				tc.before(s)
			}

			if got := s.Explain(txn.Waiting{Topic: "t", Broker: tc.broker}, tc.stored); got != tc.want {
				t.Errorf("%s: got %q, want %q", name, got, tc.want)
			}
		})
	}
}

package proxy

import (
	"bytes"
	"context"
	"log/slog"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// addressingProxy names endpoints in its route as RocketMQ's RouteActivity does.
type addressingProxy struct {
	typedProxy
	hosts []string // of the brokers a, b, …; empty: the route repeats the query's addresses
}

func (s *addressingProxy) Call(ctx context.Context, method string, request []byte) ([]byte, error) {
	if path.Base(method) != "QueryRoute" {
		return s.typedProxy.Call(ctx, method, request)
	}

	address := func(host string) []byte { return wirePart(2, wirePart(1, []byte(host)), wireNumber(2, 8081)) }
	answer := wireStatus(wire.CodeOK)
	for i, host := range s.hosts {
		endpoints := address(host)
		if host == "" {
			endpoints = bytes.Repeat(address("10.0.0.1"), bytes.Count(request, []byte("10.0.0.1")))
		}

		broker := wirePart(4, wirePart(1, []byte{'a' + byte(i)}), wirePart(3, endpoints))
		answer = append(answer, wirePart(2, wireNumber(3, 4), broker, wireNumber(5, int(s.topicType)))...)
	}

	return answer, nil
}

// TestLocalModeIsRefused: a proxy in Local mode stores each message in its own
// broker. So the client sends nothing whose queue could be on another one.
func TestLocalModeIsRefused(t *testing.T) {
	for name, tc := range map[string]struct {
		topicType wire.MessageType
		hosts     []string
		refused   bool
	}{
		"two machines":          {wire.TypeFIFO, []string{"10.0.0.1", "10.0.0.2"}, true},
		"two host names":        {wire.TypeFIFO, []string{"broker-a", "broker-b"}, true},
		"one machine":           {wire.TypeFIFO, []string{"10.0.0.1", "10.0.0.1"}, true},
		"localhost":             {wire.TypeFIFO, []string{"localhost", "localhost"}, true},
		"half messages":         {wire.TypeTransaction, []string{"10.0.0.1", "10.0.0.2"}, true},
		"one broker":            {wire.TypeFIFO, []string{"10.0.0.1"}, false},
		"no queue is promised":  {wire.TypeNormal, []string{"10.0.0.1", "10.0.0.2"}, false},
		"Cluster mode":          {wire.TypeFIFO, []string{"", ""}, false},
		"a provider's endpoint": {wire.TypeFIFO, []string{"mq.example", "mq.example"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			remote := &addressingProxy{typedProxy: typedProxy{topicType: tc.topicType}, hosts: tc.hosts}
			p := New(wire.New("10.0.0.1:8081", "", remote), txn.DefaultTiming(), slog.New(slog.DiscardHandler))

			queue := txn.Queue{Broker: "a"}
			if tc.topicType == wire.TypeNormal {
				queue = txn.AnyQueue
			}
			err := p.Send(t.Context(), keyedMessage(1, queue), time.Time{})
			if txn.IsUnsent(err) != tc.refused || (len(remote.calls) == 0) != tc.refused {
				t.Errorf("got %v after %v, want a refusal: %t", err, remote.calls, tc.refused)
			}

			_, javaErr := p.JavaQueues(t.Context(), "t")
			namesMode := func(c rocketmq.Check) bool { return c.Err != nil && strings.Contains(c.Err.Error(), "Local mode") }
			checks := p.Check(t.Context(), []string{"t"})
			if slices.ContainsFunc(checks, namesMode) != tc.refused || (javaErr != nil) != tc.refused {
				t.Errorf("got %+v and %v, want failures that name the mode: %t", checks, javaErr, tc.refused)
			}
		})
	}
}

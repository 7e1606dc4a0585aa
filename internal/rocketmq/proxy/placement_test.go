package proxy

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// scriptedProxy is a proxy whose route changes at moments that a test cannot
// choose with a real one. Each broker has four queues. A broker's name is one
// letter.
type scriptedProxy struct {
	mu sync.Mutex // is held during a call, unless that hangs

	listed string // the brokers of the route
	down   string // the brokers to which the proxy cannot connect
	next   string // replaces listed just before the next message; empty: no change
	stored []txn.Queue

	untyped bool // the proxy cannot ask a broker for the topic's type

	timesOut      bool // a stored message gets the answer PROXY_TIMEOUT
	hangs         bool // a stored message gets no answer
	hidesNewRoute bool // route queries fail once a message is stored

	successor *scriptedProxy // gets new connections; nil: this proxy does
	opened    int            // number of new connections
}

func (s *scriptedProxy) Close() error { return nil }

func (*scriptedProxy) Open(context.Context, string) (wire.Stream, error) {
	return nil, io.ErrUnexpectedEOF
}

func (s *scriptedProxy) Redial() (wire.Conn, error) {
	s.opened++
	return cmp.Or(s.successor, s), nil
}

func (s *scriptedProxy) Call(ctx context.Context, method string, request []byte) ([]byte, error) {
	pause.For(ctx, time.Millisecond)

	s.mu.Lock()
	defer s.mu.Unlock()

	answer := wirePart(1, wireNumber(1, int(wire.CodeOK)))
	if s.listed == "" {
		return wirePart(1, wireNumber(1, int(wire.CodeTopicNotFound))), nil
	}

	if strings.HasSuffix(method, "QueryRoute") {
		if s.hidesNewRoute && len(s.stored) > 0 {
			return nil, io.ErrUnexpectedEOF
		}

		topicType := wire.TypeFIFO
		if s.untyped {
			topicType = wire.TypeUnspecified
		}

		queues := func(broker byte) []byte {
			queue := wirePart(2, wireNumber(3, 4), wirePart(4, wirePart(1, []byte{broker})), wireNumber(5, int(topicType)))
			return bytes.Repeat(queue, 4)
		}
		for _, broker := range []byte(s.listed) {
			answer = append(answer, queues(broker)...)
		}
		return answer, nil
	}

	if s.next != "" {
		s.listed = s.next
		s.next = ""
	}

	// Only the empty body follows the group.
	group := string(request[bytes.LastIndex(request, []byte("key")) : len(request)-2])
	place := wire.Place{Count: 4 * len(s.listed)}
	for !place.Receives(group) {
		place.Index++
	}

	q := txn.Queue{Broker: s.listed[place.Index/4:][:1], ID: place.Index % 4}
	if strings.Contains(s.down, q.Broker) {
		return wirePart(1, wireNumber(1, 50001), wirePart(2, []byte(remarkNotConnected))), nil
	}

	s.stored = append(s.stored, q)
	switch {
	case s.timesOut:
		return wirePart(1, wireNumber(1, int(wire.CodeProxyTimeout))), nil
	case s.hangs:
		s.mu.Unlock()
		defer s.mu.Lock()

		<-ctx.Done()
		return nil, ctx.Err()
	default:
		return answer, nil
	}
}

func (s *scriptedProxy) client(accepted string) *Client {
	p := New(wire.New("proxy:8081", "", s), txn.DefaultTiming(), slog.New(slog.DiscardHandler))
	p.SetAcceptedQueues(func(string) (queues []txn.Queue) {
		for i := range 4 * len(accepted) {
			queues = append(queues, txn.Queue{Broker: accepted[i/4:][:1], ID: i % 4})
		}
		return queues
	})
	return p
}

func keyedMessage(key int, q txn.Queue) txn.Message {
	return txn.Message{Topic: "t", ShardKey: fmt.Sprint("key-", key), Queue: q}
}

// TestRouteChangesUnderMessage: the proxy's route changes between the client's
// query and its message. The message is in its queue, or waits, or counts as
// unconfirmed.
func TestRouteChangesUnderMessage(t *testing.T) {
	for name, tc := range map[string]struct {
		accepted, before, after, to string
		want                        txn.SendOutcome // 0: stored in its queue
	}{
		"the second broker goes":                  {"ab", "ab", "a", "a", 0},
		"the first broker goes":                   {"ab", "ab", "b", "b", 0},
		"a broker that was never seen comes back": {"ab", "b", "ab", "b", 0},
		"the first of three goes, to the last":    {"abc", "abc", "bc", "c", 0},
		"the first of three comes back":           {"abc", "bc", "abc", "b", txn.Unsent},
		"the first of three goes, to the second":  {"abc", "abc", "bc", "b", txn.MaybeSent},
		"the message's own broker goes":           {"ab", "ab", "a", "b", txn.MaybeSent},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for key := range 32 {
					remote := &scriptedProxy{listed: tc.before, next: tc.after}
					q := txn.Queue{Broker: tc.to, ID: key % 4}
					err := remote.client(tc.accepted).Send(t.Context(), keyedMessage(key, q), time.Time{})

					happened := map[txn.SendOutcome]bool{
						0:             err == nil && slices.Equal(remote.stored, []txn.Queue{q}),
						txn.Unsent:    txn.IsUnsent(err) && len(remote.stored) == 0,
						txn.MaybeSent: txn.IsMaybeSent(err),
					}
					if !happened[tc.want] {
						t.Fatalf("to %v: got %v, stored in %v, want outcome %d", q, err, remote.stored, tc.want)
					}
				}
			})
		})
	}
}

// TestNoRetryWhileProxyMayDropBroker: after the proxy has failed to connect to
// a broker, that broker's messages wait until the proxy has reloaded its route.
// Messages of the other broker go on.
func TestNoRetryWhileProxyMayDropBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := &scriptedProxy{listed: "ab", down: "a"}
		p := remote.client("ab")
		a := txn.Queue{Broker: "a"}
		b := txn.Queue{Broker: "b"}

		for range 2 {
			if err := p.Send(t.Context(), keyedMessage(1, a), time.Time{}); !txn.IsUnsent(err) {
				t.Fatalf("got %v, want the message unsent", err)
			}
			remote.next = "b"
		}

		if err := p.Send(t.Context(), keyedMessage(2, b), time.Time{}); err != nil {
			t.Fatal(err)
		}

		remote.listed = "ab"
		remote.down = ""
		pause.For(t.Context(), brokerDownPeriod)
		err := p.Send(t.Context(), keyedMessage(1, a), time.Time{})
		if err != nil || !slices.Equal(remote.stored, []txn.Queue{b, a}) {
			t.Errorf("got %v, stored in %v, want %v and %v", err, remote.stored, b, a)
		}
	})
}

// TestLastListedBrokerIsDown: a client starts while the proxy lists only one
// broker, which is down. A retry waits if another broker could get the message.
func TestLastListedBrokerIsDown(t *testing.T) {
	b := txn.Queue{Broker: "b"}

	for name, tc := range map[string]struct {
		accepted, next string
		want           []txn.Queue
	}{
		"another broker comes back":  {accepted: "ab", next: "a"},
		"the only broker comes back": {accepted: "b", next: "b", want: []txn.Queue{b}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				remote := &scriptedProxy{listed: "b", down: "b"}
				p := remote.client(tc.accepted)
				if err := p.Send(t.Context(), keyedMessage(1, b), time.Time{}); !txn.IsUnsent(err) {
					t.Fatalf("got %v, want the message unsent", err)
				}

				remote.down = ""
				remote.next = tc.next
				err := p.Send(t.Context(), keyedMessage(1, b), time.Time{})
				if !slices.Equal(remote.stored, tc.want) {
					t.Errorf("got %v, stored in %v, want %v", err, remote.stored, tc.want)
				}
			})
		})
	}
}

// TestEachStrayIsLogged: the log names each message that may be in another
// queue, whatever the proxy has answered, and no other message.
func TestEachStrayIsLogged(t *testing.T) {
	for name, tc := range map[string]struct {
		remote *scriptedProxy
		want   int
	}{
		"confirmed":                  {&scriptedProxy{listed: "ab", next: "a"}, 2},
		"timeout":                    {&scriptedProxy{listed: "ab", next: "a", timesOut: true}, 1},
		"no answer":                  {&scriptedProxy{listed: "ab", next: "a", hangs: true}, 1},
		"timeout without a change":   {&scriptedProxy{listed: "ab", timesOut: true}, 0},
		"no answer without a change": {&scriptedProxy{listed: "ab", hangs: true}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				p := tc.remote.client("ab")
				p.log = slog.New(slog.NewTextHandler(&log, nil))
				if err := p.Start(t.Context(), []string{"t"}, nil); err != nil {
					t.Fatal(err)
				}
				defer func() { _ = p.Close(t.Context()) }()

				ctx, cancel := context.WithTimeout(t.Context(), p.timing.SendTimeout)
				defer cancel()

				b := txn.Queue{Broker: "b"}
				err := p.SendBatch(ctx, []*txn.Message{new(keyedMessage(1, b)), new(keyedMessage(2, b))}, time.Time{})

				got := strings.Count(log.String(), "a copy may be in another queue")
				if !txn.IsMaybeSent(err) || got != tc.want {
					t.Errorf("got %v and %d warnings, want an unconfirmed batch and %d", err, got, tc.want)
				}
			})
		})
	}
}

// TestNoRouteAfterMessage: the proxy confirms a message, but then does not tell
// its route. The message counts as delivered only if no other broker can have it.
func TestNoRouteAfterMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := keyedMessage(1, txn.Queue{Broker: "b"})

		remote := &scriptedProxy{listed: "ab", next: "a", hidesNewRoute: true}
		if err := remote.client("ab").Send(t.Context(), m, time.Time{}); !txn.IsMaybeSent(err) {
			t.Errorf("two brokers: got %v, stored in %v, want the message unconfirmed", err, remote.stored)
		}

		remote = &scriptedProxy{listed: "b", hidesNewRoute: true}
		if err := remote.client("b").Send(t.Context(), m, time.Time{}); err != nil {
			t.Errorf("one broker: got %v, want the message confirmed", err)
		}
	})
}

// TestNameLeadsToNewProxy: a proxy has lost its brokers. The client tries one
// new connection in 5 s, and moves to the first one whose proxy knows the
// topic.
func TestNameLeadsToNewProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := &scriptedProxy{}
		p := old.client("")
		m := keyedMessage(1, txn.Queue{Broker: "a"})

		for range 100 {
			if err := p.Send(t.Context(), m, time.Time{}); txn.ReasonOf(err) != txn.ReasonNoQueue || old.opened != 1 {
				t.Fatalf("got %v after %d new connections, want a missing topic after 1", err, old.opened)
			}
		}

		old.successor = &scriptedProxy{listed: "a"}
		pause.For(t.Context(), 5*time.Second)
		if err := p.Send(t.Context(), m, time.Time{}); err != nil || len(old.successor.stored) != 1 {
			t.Errorf("got %v, and %v at the new proxy, want one message there", err, old.successor.stored)
		}
	})
}

// TestProxyWithoutBroker: a client that starts while the broker is down blames
// neither the topic's settings nor the message, and does not call the topic
// missing.
func TestProxyWithoutBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := &scriptedProxy{listed: "a", untyped: true}
		p := remote.client("")

		if _, err := p.Queues(t.Context(), "t"); txn.ReasonOf(err) != txn.ReasonUnreachable {
			t.Errorf("without a type: got %v, want an unreachable broker", err)
		}

		m := keyedMessage(1, txn.Queue{Broker: "a"})
		m.Body = []byte("x")
		if got := p.Refusals(t.Context(), &m); len(got) > 0 {
			t.Errorf("without a type: got %v, want no refusal", got)
		}

		remote.listed = ""
		const want = "it is unknown whether topic t exists, because the proxy lists no broker for it or for another topic"
		if got := txn.DetailOf(p.Refresh(t.Context(), "t")); got != want {
			t.Errorf("without a route: got %q, want %q", got, want)
		}
	})
}

package proxy

import (
	"context"
	"encoding/binary"
	"log/slog"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// typedProxy is a proxy with one queue, on broker "a". It gives answers that a
// test cannot get from a real proxy at a chosen moment.
type typedProxy struct {
	wire.Conn
	topicType wire.MessageType
	codes     map[string]wire.Code // by method; missing: OK
	calls     []string             // the methods, apart from route queries

	silent  atomic.Bool // streams answer nothing
	streams atomic.Int64
}

func wireNumber(field, n int) []byte {
	return binary.AppendUvarint([]byte{byte(field << 3)}, uint64(n))
}

func wirePart(field int, parts ...[]byte) []byte {
	value := slices.Concat(parts...)
	return append(binary.AppendUvarint([]byte{byte(field<<3 | 2)}, uint64(len(value))), value...)
}

func wireStatus(code wire.Code) []byte { return wirePart(1, wireNumber(1, int(code))) }

func (*typedProxy) Close() error { return nil }

func (s *typedProxy) Redial() (wire.Conn, error) { return s, nil }

func (s *typedProxy) Call(_ context.Context, method string, _ []byte) ([]byte, error) {
	method = path.Base(method)
	if method == "QueryRoute" {
		if code, ok := s.codes[method]; ok {
			return wireStatus(code), nil
		}

		queue := wirePart(2, wireNumber(3, 4), wirePart(4, wirePart(1, []byte("a"))), wireNumber(5, int(s.topicType)))
		return append(wireStatus(wire.CodeOK), queue...), nil
	}

	s.calls = append(s.calls, method)
	if code, ok := s.codes[method]; ok {
		return wireStatus(code), nil
	}
	return wireStatus(wire.CodeOK), nil
}

func (s *typedProxy) Open(ctx context.Context, _ string) (wire.Stream, error) {
	s.streams.Add(1)
	return echoStream{ended: ctx.Done(), silent: &s.silent, answers: make(chan []byte, 1)}, nil
}

// echoStream answers each request with OK.
type echoStream struct {
	ended   <-chan struct{}
	silent  *atomic.Bool
	answers chan []byte
}

func (s echoStream) Send([]byte) error {
	if !s.silent.Load() {
		s.answers <- wireStatus(wire.CodeOK)
	}
	return nil
}

func (s echoStream) Receive() ([]byte, error) {
	select {
	case answer := <-s.answers:
		return answer, nil
	case <-s.ended:
		return nil, context.Canceled
	}
}

func (s *typedProxy) start(t *testing.T, handle rocketmq.CheckbackHandler) *Client {
	t.Helper()

	p := New(wire.New("proxy:8081", "", s), txn.DefaultTiming(), slog.New(slog.DiscardHandler))
	if err := p.Start(t.Context(), []string{"t"}, handle); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close(context.Background()) })

	return p
}

// TestHalfMessageNeedsItsCommit: a message of a TRANSACTION topic counts as sent
// only if the proxy has taken its commit. Otherwise a check-back can still make
// it visible, so it is never called unsent.
func TestHalfMessageNeedsItsCommit(t *testing.T) {
	const send, end = "SendMessage", "EndTransaction"

	for name, tc := range map[string]struct {
		codes     map[string]wire.Code
		calls     []string
		maybeSent bool
	}{
		"committed":               {nil, []string{send, end}, false},
		"the proxy has restarted": {map[string]wire.Code{end: 50001}, []string{send, end}, true},
		"the commit is throttled": {map[string]wire.Code{end: wire.CodeTooManyRequests}, []string{send, end}, true},
		"no slave has the half":   {map[string]wire.Code{send: wire.CodeHANotAvailable}, []string{send}, true},
	} {
		t.Run(name, func(t *testing.T) {
			remote := &typedProxy{topicType: wire.TypeTransaction, codes: tc.codes}
			_, err := remote.start(t, nil).Publish(t.Context(), []txn.Message{keyedMessage(1, txn.Queue{Broker: "a"})})

			if (err != nil) != tc.maybeSent || txn.IsMaybeSent(err) != tc.maybeSent || !slices.Equal(remote.calls, tc.calls) {
				t.Errorf("got %v after %v, want unconfirmed: %t after %v", err, remote.calls, tc.maybeSent, tc.calls)
			}
		})
	}
}

// TestSilentStreamIsReplaced: the client keeps a telemetry stream that answers.
// It replaces a silent one, and is degraded meanwhile.
func TestSilentStreamIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := &typedProxy{topicType: wire.TypeTransaction}
		p := remote.start(t, func(context.Context, txn.Message, txn.Half) {})

		time.Sleep(time.Second)
		for _, step := range []struct {
			silent  bool
			streams int64
		}{{false, 1}, {true, 3}, {false, 4}} {
			remote.silent.Store(step.silent)
			time.Sleep(3 * registerInterval)

			degraded := slices.ContainsFunc(p.Check(t.Context(), nil), func(c rocketmq.Check) bool { return c.Degrades })
			if got := remote.streams.Load(); got != step.streams || degraded != step.silent {
				t.Errorf("got %d streams, degraded: %t; want %d, %t", got, degraded, step.streams, step.silent)
			}
		}
	})
}

// TestOnlyTransactionTopicsListen: a client without a handler, such as doctor's,
// takes no check-backs away from the service.
func TestOnlyTransactionTopicsListen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fifo := &typedProxy{topicType: wire.TypeFIFO}
		fifo.start(t, func(context.Context, txn.Message, txn.Half) {})
		doctor := &typedProxy{topicType: wire.TypeTransaction}
		doctor.start(t, nil)

		time.Sleep(time.Minute)
		if got := fifo.streams.Load() + doctor.streams.Load(); got != 0 {
			t.Errorf("got %d streams, want none", got)
		}
	})
}

// TestQueueContradictsType: a pending row gets a new route if its topic's type
// does not allow its queue.
func TestQueueContradictsType(t *testing.T) {
	for _, tc := range []struct {
		topicType wire.MessageType
		queue     txn.Queue
		want      bool
	}{
		{wire.TypeNormal, txn.AnyQueue, false},
		{wire.TypeNormal, txn.Queue{Broker: "a"}, true},
		{wire.TypeFIFO, txn.AnyQueue, true},
		{wire.TypeTransaction, txn.Queue{Broker: "a"}, false},
		{wire.TypeUnspecified, txn.AnyQueue, false},
	} {
		p := (&typedProxy{topicType: tc.topicType}).start(t, nil)

		removed, err := p.Removed(t.Context(), "t", tc.queue)
		if unread := p.Unread("t", tc.queue); err != nil || removed != tc.want || unread != tc.want {
			t.Errorf("%+v: got removed: %t, unread: %t, %v", tc, removed, unread, err)
		}
	}
}

// TestListeningNeedsRoutes: a topic without an answer may be a TRANSACTION topic.
func TestListeningNeedsRoutes(t *testing.T) {
	for code, want := range map[wire.Code]bool{50001: false, wire.CodeTooManyRequests: false, wire.CodeTopicNotFound: true} {
		remote := &typedProxy{codes: map[string]wire.Code{"QueryRoute": code}}
		if _, got := remote.start(t, nil).MissedCheckbacks(); got != want {
			t.Errorf("after the code %d: got listening: %t, want %t", code, got, want)
		}
	}
}

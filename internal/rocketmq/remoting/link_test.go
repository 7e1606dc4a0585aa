package remoting

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// A connection without answers to its heartbeats is replaced, because a device
// on the way may drop everything that is sent.
func TestSilentConnectionIsReplaced(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, err := New(Config{Nameservers: []string{"unused"}, Group: "g"})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	l := &link{
		name:             "silent",
		addr:             listener.Addr().String(),
		opts:             client.opts,
		heartbeat:        client.heartbeat,
		interval:         time.Millisecond,
		heartbeatTimeout: 10 * time.Millisecond,
		log:              slog.New(slog.DiscardHandler),
		cancel:           cancel,
		done:             make(chan struct{}),
		tried:            make(chan struct{}),
	}
	go l.run(ctx)
	defer l.stop()

	for range 2 {
		await.Success(t, 30*time.Second, func() error { return acceptHeartbeats(t, listener) })
	}

	<-l.tried
	await.Success(t, 30*time.Second, func() error {
		if _, err := l.conn(); !errors.Is(err, ErrNotConnected) || l.status().Err == nil {
			return fmt.Errorf("got %+v, want it given up", l.status())
		}
		return nil
	})
}

// acceptHeartbeats accepts a connection, and reads maxMissedHeartbeats
// heartbeats. It returns an error if only the last one is missing, because on a
// busy machine the link can give up before its writer has written that one.
func acceptHeartbeats(t *testing.T, listener net.Listener) error {
	t.Helper()
	socket, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })

	in := newFrameReader(socket)
	for i := range maxMissedHeartbeats {
		frame, err := in.next()
		if err != nil && i == maxMissedHeartbeats-1 {
			return fmt.Errorf("the last heartbeat: %w", err)
		}
		if err != nil || frame.Code != codeHeartbeat {
			t.Fatalf("heartbeat %d: got %+v, %v", i, frame, err)
		}
	}

	return nil
}

func TestQueryResultsAreFiltered(t *testing.T) {
	mine := Properties{{PropUniqKey, "mine"}}
	got := filterByUniqKey([]Message{
		{Topic: "t", Properties: Properties{{PropUniqKey, "other with the same hash"}}},
		{Topic: "t", Properties: mine, QueueOffset: 7},
		{Topic: "u", Properties: mine},
	}, "t", "mine")
	if len(got) != 1 || got[0].QueueOffset != 7 {
		t.Errorf("got %+v, want the second only", got)
	}
}

// A broker forgets the producers of a closed connection, so a stop that gets no
// answer has not failed.
func TestCloseWithoutAnswer(t *testing.T) {
	for name, limit := range map[string]time.Duration{
		"broken connection": time.Minute,
		"silent broker":     2 * time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			client, err := New(Config{Nameservers: []string{"unused"}, Group: "g"})
			if err != nil {
				t.Fatal(err)
			}

			c, broker := newPeer(t, nil)
			l := &link{cancel: func() {}, done: make(chan struct{})}
			l.current.Store(c)
			close(l.done)
			client.links.Store(&map[string]*link{"broker": l})

			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			closed := make(chan error)
			go func() { closed <- client.Close(ctx) }()

			if got := broker.next("").Code; got != codeUnregister {
				t.Errorf("got request %d, want %d", got, codeUnregister)
			}

			if name == "broken connection" {
				broker.socket.Close()
			}
			if err := <-closed; err != nil {
				t.Errorf("got %v, want no error", err)
			}
		})
	}
}

// A stop waits for the running handlers, and starts none for the check-backs
// that wait.
func TestDrainStartsNoHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const workers = 32
		var calls atomic.Int64
		cs := newCheckbacks(workers, 1000, slog.New(slog.DiscardHandler))
		cs.handle = func(context.Context, Checkback) {
			calls.Add(1)
			time.Sleep(time.Second)
		}
		cs.start(t.Context())

		for range 1000 {
			cs.offer(t.Context(), Checkback{})
		}
		synctest.Wait()

		if err := cs.drain(t.Context()); err != nil || calls.Load() != workers {
			t.Errorf("got %d calls and %v, want %d", calls.Load(), err, workers)
		}
	})
}

package remoting

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

// The broker looks at held pulls only every 5 s, so it answers this one late.
func TestHeldPullOutlastsItsWait(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 1)
	impatient := newClient(t, func(cfg *Config) { cfg.ReplyTimeout = 4 * time.Second })

	// The second pull begins just after the broker has looked.
	for range 2 {
		_, err := impatient.Reader().Pull(t.Context(), anyBroker(t, c), "held", topic, 0, 0, 1, time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
	}
}

// A forwarded port accepts connections while its broker is down, and resets them.
func TestOutageIsLoggedOnce(t *testing.T) {
	t.Parallel()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, err := New(Config{Nameservers: []string{"unused"}, Group: "g"})
	if err != nil {
		t.Fatal(err)
	}

	var log strings.Builder
	ctx, cancel := context.WithCancel(t.Context())
	l := &link{
		name:             "down",
		addr:             listener.Addr().String(),
		opts:             client.opts,
		heartbeat:        client.heartbeat,
		interval:         time.Minute,
		heartbeatTimeout: time.Minute,
		log:              slog.New(slog.NewTextHandler(&log, nil)),
		cancel:           cancel,
		done:             make(chan struct{}),
		tried:            make(chan struct{}),
	}

	began := time.Now()
	go l.run(ctx)
	for range 6 {
		socket, err := listener.AcceptTCP()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = socket.Read(make([]byte, 1))
		_ = socket.SetLinger(0)
		_ = socket.Close()
	}
	l.stop()

	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "heartbeat failed") {
		t.Errorf("got the log\n%swant one warning", got)
	}
	if got := time.Since(began); got < 10*redialPauses.First {
		t.Errorf("got six connections in %s, want growing pauses", got)
	}
}

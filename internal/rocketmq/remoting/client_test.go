package remoting

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestConfigIsChecked(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]Config{
		"no name server": {Group: "g"},
		"no group":       {Nameservers: []string{"h:1"}},
		"half a key":     {Nameservers: []string{"h:1"}, Group: "g", AccessKey: "a"},
	} {
		if _, err := New(cfg); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", name, err)
		}
	}
}

func TestThousandCallsAtATime(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 8)
	broker := anyBroker(t, c)

	var group sync.WaitGroup
	for i := range 1000 {
		group.Go(func() {
			body := fmt.Sprintf("body %d", i)
			sent, err := sendThrottled(t, c, broker, halfRequest(topic, i%8, body))
			if err != nil {
				t.Errorf("sending %q: %v", body, err)
				return
			}

			stored, err := c.Reader().ViewHalf(t.Context(), broker, HalfTopic, topic, sent.CommitLogOffset)
			if err != nil || string(stored.Body) != body || stored.UniqKey() != sent.UniqKey {
				t.Errorf("stored %q as %s, %v; want %q as %s", stored.Body, stored.UniqKey(), err, body, sent.UniqKey)
			}
		})
	}
	group.Wait()
}

// sendThrottled repeats a message that the broker refused because of flow
// control. A loaded machine cannot store a thousand at a time.
func sendThrottled(t *testing.T, c *Client, broker string, m *SendRequest) (sent SendResult, err error) {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		sent, err = c.Sender().Send(t.Context(), broker, m)
		if !IsCode(err, CodeSystemBusy) {
			return sent, err
		}
	}
	return sent, err
}

func TestNameserversAreTriedInOrder(t *testing.T) {
	t.Parallel()
	_, port, err := net.SplitHostPort(stacktest.Shared(t).Nameservers[0])
	if err != nil {
		t.Fatal(err)
	}

	c := newClient(t, func(cfg *Config) {
		cfg.Nameservers = []string{"127.0.0.1:1", "nowhere.invalid:9876", net.JoinHostPort("localhost", port)}
	})

	newTopic(t, c, 1)
	if s := c.Status(); s.NameserverErr != nil || s.NameserverAt.IsZero() {
		t.Errorf("got %+v", s)
	}
}

func TestStartWithoutServers(t *testing.T) {
	t.Parallel()
	c, err := New(Config{Nameservers: []string{"127.0.0.1:1"}, Group: "g"})
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Start(t.Context()); err != nil {
		t.Errorf("got %v, want no error: servers may come later", err)
	}
	if s := c.Status(); s.NameserverErr == nil || len(s.Brokers) != 0 {
		t.Errorf("got %+v, want the name server's error", s)
	}

	if _, err := c.Route(t.Context(), "topic"); !errors.Is(err, ErrNotSent) {
		t.Errorf("route: got %v, want ErrNotSent", err)
	}
	_, err = c.Sender().Send(t.Context(), "broker-a", halfRequest("topic", 0, "body"))
	if !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrUnknownBroker) {
		t.Errorf("send: got %v, want ErrNotSent and ErrUnknownBroker", err)
	}

	if err := c.Start(t.Context()); !errors.Is(err, ErrInvalid) {
		t.Errorf("second start: got %v, want ErrInvalid", err)
	}

	for range 2 {
		if err := c.Close(t.Context()); err != nil {
			t.Errorf("closing: %v", err)
		}
	}
}

func TestRoute(t *testing.T) {
	t.Parallel()
	c := newClient(t, func(cfg *Config) { cfg.RefreshInterval = 50 * time.Millisecond })
	topic := newTopic(t, c, 3)
	broker := anyBroker(t, c)

	other := newClient(t, nil)
	if _, err := other.Route(t.Context(), "nowhere-"+topic); !IsCode(err, CodeTopicNotExist) {
		t.Errorf("unknown topic: got %v, want code %d", err, CodeTopicNotExist)
	}

	route, err := other.Route(t.Context(), topic)
	onBroker := err == nil && len(route.Queues) > 0 && route.Queues[0].Broker == broker
	if !onBroker || route.Queues[0].Writable() != 3 {
		t.Fatalf("got %+v, %v", route, err)
	}

	// A name server can miss a change, and a broker ignores a repeated one; see
	// topictest.Change, which imports this package. So each try flips a bit that
	// has no effect.
	const permInherit = 1
	more := QueueData{Broker: broker, Read: 5, Write: 5, Perm: PermRead | PermWrite}
	await.Success(t, 30*time.Second, func() error {
		if err := other.Admin().ChangeTopic(t.Context(), topic, more); err != nil {
			return err
		}
		more.Perm ^= permInherit

		route, err := other.RefreshRoute(t.Context(), topic)
		if err == nil && !allHaveQueues(route, 5) {
			err = fmt.Errorf("the name server lists %+v, want 5 queues", route)
		}
		return err
	})

	await.Success(t, 10*time.Second, func() error { // the first client notices the change without being asked
		route, err := c.Route(t.Context(), topic)
		if err == nil && route.Queues[0].Writable() != 5 {
			err = fmt.Errorf("got %+v, want 5 queues", route)
		}
		return err
	})
}

// deleteTopic deletes a topic with another client. A registration that the
// broker has begun would bring the topic back to the name server, so it is
// removed there again after the registration of a new topic.
func deleteTopic(t *testing.T, topic string) {
	t.Helper()
	c := newClient(t, nil)
	if err := c.Admin().DeleteTopic(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
	newTopic(t, c, 1)
	if err := c.Admin().ForgetTopic(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
}

func TestDeletedTopicIsForgotten(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 1)
	broker := anyBroker(t, c)

	deleteTopic(t, topic)
	if _, err := c.Sender().Send(t.Context(), broker, halfRequest(topic, 0, "body")); !IsCode(err, CodeTopicNotExist) {
		t.Errorf("got %v, want code %d", err, CodeTopicNotExist)
	}

	await.Success(t, 10*time.Second, func() error { // long before the regular refresh
		if _, err := c.Route(t.Context(), topic); !IsCode(err, CodeTopicNotExist) {
			return fmt.Errorf("got %w, want code %d", err, CodeTopicNotExist)
		}
		return nil
	})
}

// The client notices that a topic was deleted even if it sends no message to
// it, because the name server lists the broker without the topic.
func TestDeletedTopicIsNoticedWithoutTraffic(t *testing.T) {
	t.Parallel()
	c := newClient(t, func(cfg *Config) { cfg.RefreshInterval = 200 * time.Millisecond })
	topic := newTopic(t, c, 1)

	deleteTopic(t, topic)
	await.Success(t, 10*time.Second, func() error {
		if route := c.KnownRoute(topic); route != nil {
			return fmt.Errorf("still kept: %+v", route)
		}
		return nil
	})
}

func TestClosedClient(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 1)
	broker := anyBroker(t, c)

	if err := c.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	if _, err := c.Sender().Send(t.Context(), broker, halfRequest(topic, 0, "body")); !errors.Is(err, ErrNotSent) {
		t.Errorf("send: got %v, want ErrNotSent", err)
	}
	if _, err := c.RefreshRoute(t.Context(), topic); !errors.Is(err, ErrNotSent) {
		t.Errorf("route: got %v, want ErrNotSent", err)
	}
	if err := c.Admin().CreateTopic(t.Context(), topic, 1); err == nil {
		t.Error("a closed client creates topics")
	}
}

// Some calls are cancelled at random moments. That must not affect the others
// on the same connection.
func TestCancelledCallsHarmNobody(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 4)
	broker := anyBroker(t, c)

	var group sync.WaitGroup
	for i := range 300 {
		group.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*20*time.Microsecond)
			defer cancel()
			_, err := c.Sender().Send(ctx, broker, halfRequest(topic, i%4, "cancelled"))
			if err != nil && errors.Is(err, ErrNotSent) == errors.Is(err, ErrReplyMissing) &&
				!IsCode(err, CodeSystemBusy) {
				t.Errorf("got %v, want exactly one kind", err)
			}
		})
		group.Go(func() {
			if err := c.Ping(t.Context(), broker); err != nil {
				t.Errorf("ping: %v", err)
			}
		})
	}
	group.Wait()

	if s := c.Status(); !s.Brokers[0].Ready() {
		t.Errorf("got %+v", s)
	}
}

// The client works although three name servers that never answer are listed
// before the real one.
func TestSilentNameserversAreLeftBehind(t *testing.T) {
	var silent silentServers
	addrs := []string{silent.start(t), silent.start(t), silent.start(t)}

	c := newClient(t, func(cfg *Config) {
		cfg.Nameservers = append(addrs, cfg.Nameservers...)
		cfg.DialTimeout = time.Second
		cfg.ReplyTimeout = 3 * time.Second
	})

	// On a slow machine, the real one can time out too, or the client can be due to
	// try the silent ones again. The next question must then leave them out.
	await.Success(t, 10*time.Second, func() error {
		topic := "nowhere-" + UniqKey()
		if _, err := c.Route(t.Context(), topic); !IsCode(err, CodeTopicNotExist) {
			return fmt.Errorf("got %v, want code %d", err, CodeTopicNotExist)
		}
		if silent.haveRead(topic) {
			return errors.New("the silent ones were asked again")
		}
		return nil
	})
}

// silentServers read requests and never answer.
type silentServers struct {
	mu   sync.Mutex
	read []byte
}

// start adds a server, and returns its address.
func (s *silentServers) start(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(s, conn) // until the client closes the connection
			}()
		}
	}()

	return listener.Addr().String()
}

func (s *silentServers) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.read = append(s.read, p...)
	return len(p), nil
}

func (s *silentServers) haveRead(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Contains(string(s.read), text)
}

package remoting

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(stacktest.With(m))
}

// patientConfig returns settings whose timeouts suit a busy machine.
func patientConfig(nameservers []string, group string) Config {
	return Config{
		Nameservers:  nameservers,
		Group:        group,
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
		WriteTimeout: patient.Timeout,
		AckTimeout:   patient.Timeout,
	}
}

// newClient returns a started client of the shared stack, after all brokers are
// ready.
func newClient(t testing.TB, change func(*Config)) *Client {
	t.Helper()
	cfg := patientConfig(stacktest.Shared(t).Nameservers, "remoting-"+UniqKey())
	if change != nil {
		change(&cfg)
	}

	return startClient(t, cfg, nil)
}

func startClient(t testing.TB, cfg Config, handle func(context.Context, Checkback)) *Client {
	t.Helper()
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if handle != nil {
		c.OnCheckback(handle)
	}

	ctx, cancel := context.WithTimeout(context.Background(), patient.Timeout)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patient.Timeout)
		defer cancel()
		if err := c.Close(ctx); err != nil {
			t.Errorf("closing: %v", err)
		}
	})

	awaitReady(t, c)
	return c
}

func awaitReady(t testing.TB, c *Client) {
	t.Helper()
	await.Success(t, patient.Timeout, func() error {
		s := c.Status()
		if len(s.Brokers) == 0 {
			return fmt.Errorf("no brokers: %w", errors.Join(s.NameserverErr))
		}

		for _, b := range s.Brokers {
			if !b.Ready() {
				return fmt.Errorf("broker %s is not ready: %w", b.Name, errors.Join(b.Err))
			}
		}
		return nil
	})
}

var topicCount atomic.Int64

// newTopic creates a topic for one test.
func newTopic(t testing.TB, c *Client, queues int) string {
	t.Helper()
	topic := fmt.Sprintf("remoting-%s-%d", UniqKey(), topicCount.Add(1))

	ctx, cancel := context.WithTimeout(context.Background(), patient.Timeout)
	defer cancel()
	if err := c.Admin().CreateTopic(ctx, topic, queues); err != nil {
		t.Fatal(err)
	}

	return topic
}

// anyBroker returns the name of a connected broker.
func anyBroker(t testing.TB, c *Client) string {
	t.Helper()
	return c.Status().Brokers[0].Name
}

// sendHalf sends a half message, and repeats it if the machine is too busy.
func sendHalf(t *testing.T, c *Client, broker, topic string, queue int) (sent SendResult) {
	t.Helper()
	await.Success(t, 10*time.Second, func() (err error) {
		sent, err = c.Sender().Send(t.Context(), broker, halfRequest(topic, queue, "body"))
		return err
	})
	return sent
}

package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	rightsPollInterval  = time.Second      // interval between checks for new broker connections
	rightsRetryInterval = 30 * time.Second // wait before testing a broker again at which a right was missing
)

// rights records which access rights the service's RocketMQ user lacks, by
// broker. The client tests them in advance, because most are only needed to
// recover from a crash.
type rights struct {
	mu        sync.Mutex
	byBroker  map[string]testedRights
	topics    []string
	changedAt time.Time // when the topics were set; rights that were tested earlier are tested again
}

// setTopics sets the topics on which the rights are tested.
func (r *rights) setTopics(topics []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.topics = topics
	r.changedAt = time.Now()
}

// testedRights is the result of testing the access rights on one broker connection.
type testedRights struct {
	connectedAt time.Time // when the connection was made
	testedAt    time.Time
	missing     []string
	fatal       bool // without these rights, the service cannot send messages
}

// addMissing records a missing right, unless it is known already.
func (t *testedRights) addMissing(right string) {
	if !slices.Contains(t.missing, right) {
		t.missing = append(t.missing, right)
	}
}

// testRights tests the rights on each new connection, and again where one was
// missing.
func (c *Client) testRights(ctx context.Context) {
	for _, broker := range c.remote.Status().Brokers {
		connectedAt, connected := c.remote.ConnectedSince(broker.Name)

		c.rights.mu.Lock()
		result := c.rights.byBroker[broker.Name]
		topics := c.rights.topics
		now := time.Now()
		valid := result.connectedAt.Equal(connectedAt) && !result.testedAt.Before(c.rights.changedAt)
		c.rights.mu.Unlock()

		if !connected || !broker.Ready() {
			continue
		}
		if valid && (len(result.missing) == 0 || time.Since(result.testedAt) < rightsRetryInterval) {
			continue
		}

		before := result.missing
		result = testedRights{connectedAt: connectedAt, testedAt: now}
		if err := c.missingRights(ctx, broker.Name, topics, &result); err != nil {
			c.log.DebugContext(ctx, "failed to check access rights at a broker; retrying",
				"broker", broker.Name, "error", err)
			continue
		}

		if len(result.missing) > 0 && !slices.Equal(result.missing, before) {
			c.log.WarnContext(ctx, "permission denied: the service's user lacks rights at a broker",
				"broker", broker.Name, "missing", result.missing)
		}

		c.rights.mu.Lock()
		c.rights.byBroker[broker.Name] = result
		c.rights.mu.Unlock()
	}
}

// missingRights tests each right that the service needs, by requests that
// change nothing. An error means that the broker did not answer.
func (c *Client) missingRights(ctx context.Context, broker string, topics []string, result *testedRights) error {
	ctx, cancel := context.WithTimeout(ctx, c.timing.SendTimeout)
	defer cancel()

	record := func(right, resource string, err error) error {
		switch {
		case err == nil:
		case remoting.IsForbidden(err):
			if strings.Contains(strings.ToLower(err.Error()), "group:"+recoveryGroup) {
				resource = "Group:" + recoveryGroup
			}
			result.addMissing(right + " on " + resource)
		case remoting.IsCode(err, remoting.CodeNoSubscriptionGroup):
			result.addMissing("the consumer group " + recoveryGroup + " itself, which this broker does not create")
		default:
			if _, answered := errors.AsType[*remoting.BrokerError](err); !answered {
				return err
			}
		}
		return nil
	}

	for _, topic := range topics {
		if _, ok := shareOf(c.remote.KnownRoute(topic), broker); !ok {
			continue
		}

		resource := "Topic:" + topic

		// No topic has this queue, so the broker refuses the message, but it
		// checks the right first.
		_, err := c.remote.Sender().Send(ctx, broker, &remoting.SendRequest{
			Topic:   topic,
			QueueID: math.MaxInt32,
			Body:    []byte("{}"),
		})
		if remoting.IsForbidden(err) {
			result.fatal = true
		}

		// RocketMQ 5.5.1 accepts Sub for the end of a queue, but not for its start.
		_, startErr := c.remote.Reader().MinOffset(ctx, broker, topic, 0)
		end, endErr := c.remote.Reader().MaxOffset(ctx, broker, topic, 0)
		_, pullErr := c.remote.Reader().Pull(ctx, broker, recoveryGroup, topic, 0, end, 1, 0)

		err = errors.Join(record("Pub", resource, err), record("Get", resource, startErr),
			record("Get", resource, endErr), record("Sub", resource, pullErr))
		if err != nil {
			return err
		}
	}

	halfTopic := c.halfTopicOf(broker)
	_, queryErr := c.remote.Reader().QueryByUniqKey(ctx, broker, halfTopic, remoting.UniqKey(), time.Time{},
		time.Time{})
	_, startErr := c.remote.Reader().MinOffset(ctx, broker, halfTopic, 0)

	return errors.Join(record("Sub", "Topic:"+halfTopic, queryErr), record("Get", "Topic:"+halfTopic, startErr))
}

// rightsChecks returns a check for each broker where rights are missing.
func (c *Client) rightsChecks() (checks []Check) {
	c.rights.mu.Lock()
	defer c.rights.mu.Unlock()

	for _, broker := range c.Brokers() {
		result := c.rights.byBroker[broker]
		if len(result.missing) == 0 {
			continue
		}

		words := fmt.Sprintf("the service's user lacks %s", strings.Join(result.missing, ", "))
		check := Check{Name: "rights:" + broker, Detail: words, Degrades: !result.fatal}
		if result.fatal {
			check.Err = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSettings, Detail: words}
		}
		checks = append(checks, check)
	}

	return checks
}

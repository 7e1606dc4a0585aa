package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	rightsRetryInterval = 30 * time.Second // wait before testing a missing right again

	maxNamedRights = 10 // in a report; it counts the others
)

// halfMessages stands for the broker's topic of half messages among the tested topics.
const halfMessages = ""

// rights records which access rights the service's RocketMQ user lacks, by
// broker. The client tests them in advance, because most are only needed to
// recover from a crash.
type rights struct {
	hasUser bool       // without a user, all topics have the same rights
	testing sync.Mutex // one call of testRights at a time

	mu        sync.Mutex
	byBroker  map[string]*testedRights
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

// testedRights is the state of the test on one broker connection. With many topics,
// the test takes several calls of testRights.
type testedRights struct {
	connectedAt time.Time // when the connection was made
	beganAt     time.Time
	retryAt     time.Time
	untested    map[string]bool        // topics
	byTopic     map[string]topicRights // only topics with missing rights
}

// topicRights has the missing rights on one topic.
type topicRights struct {
	missing []string
	fatal   bool // without these rights, the service cannot send messages
}

// summary returns the missing rights on all topics, each once.
func (t *testedRights) summary() (all topicRights) {
	isListed := make(map[string]bool)

	// The configured topics come first.
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(t.byTopic)), func(topic string) bool { return topic == halfMessages })
	for _, topic := range append(topics, halfMessages) {
		all.fatal = all.fatal || t.byTopic[topic].fatal

		for _, right := range t.byTopic[topic].missing {
			if !isListed[right] {
				isListed[right] = true
				all.missing = append(all.missing, right)
			}
		}
	}

	if more := len(all.missing) - maxNamedRights; more > 0 {
		all.missing = append(all.missing[:maxNamedRights], fmt.Sprintf("and %d more", more))
	}

	return all
}

// testRights tests the rights on each new connection, and again where one was
// missing. It takes at most SendTimeout, and the next call continues.
func (c *Client) testRights(ctx context.Context) {
	c.rights.testing.Lock()
	defer c.rights.testing.Unlock()

	ctx, cancel := context.WithTimeout(ctx, c.timing.SendTimeout)
	defer cancel()

	var brokers sync.WaitGroup
	for _, broker := range c.remote.Status().Brokers {
		connectedAt, connected := c.remote.ConnectedSince(broker.Name)
		if !connected || !broker.Ready() {
			continue
		}

		if topics := c.untestedTopics(broker.Name, connectedAt); len(topics) > 0 {
			brokers.Go(func() { c.testTopics(ctx, broker.Name, topics) })
		}
	}
	brokers.Wait()
}

// untestedTopics returns the topics whose rights have to be tested now.
func (c *Client) untestedTopics(broker string, connectedAt time.Time) []string {
	c.rights.mu.Lock()
	defer c.rights.mu.Unlock()

	t := c.rights.byBroker[broker]
	if t == nil {
		t = &testedRights{byTopic: make(map[string]topicRights)}
		c.rights.byBroker[broker] = t
	}

	now := time.Now()
	switch {
	case !t.connectedAt.Equal(connectedAt) || t.beganAt.Before(c.rights.changedAt):
		t.connectedAt = connectedAt
		t.beganAt = now
		t.untested = c.topicsToTest(broker)
		maps.DeleteFunc(t.byTopic, func(topic string, _ topicRights) bool { return !t.untested[topic] })
	case len(t.untested) == 0 && now.After(t.retryAt):
		for topic := range t.byTopic {
			t.untested[topic] = true
		}
	}

	if len(t.untested) > 0 {
		t.retryAt = now.Add(rightsRetryInterval)
	}
	return slices.Sorted(maps.Keys(t.untested))
}

// topicsToTest returns the topics that have queues on the broker. The caller holds
// the mutex.
func (c *Client) topicsToTest(broker string) map[string]bool {
	topics := map[string]bool{halfMessages: true}
	for _, topic := range c.rights.topics {
		if _, ok := shareOf(c.remote.KnownRoute(topic), broker); !ok {
			continue
		}

		topics[topic] = true
		if !c.rights.hasUser {
			break
		}
	}

	return topics
}

// testTopics stores the result of each topic for which the broker answers in time.
func (c *Client) testTopics(ctx context.Context, broker string, topics []string) {
	c.rights.mu.Lock()
	t := c.rights.byBroker[broker]
	before := t.summary().missing
	c.rights.mu.Unlock()

	forEachTopic(topics, func(topic string) {
		if ctx.Err() != nil {
			return
		}

		result, err := c.missingRights(ctx, broker, topic)
		if err != nil {
			c.log.DebugContext(ctx, "failed to check access rights at a broker; retrying", "broker", broker, "error", err)
			return
		}

		c.rights.mu.Lock()
		defer c.rights.mu.Unlock()

		delete(t.untested, topic)
		delete(t.byTopic, topic)
		if len(result.missing) > 0 {
			t.byTopic[topic] = result
		}
	})

	c.rights.mu.Lock()
	missing := t.summary().missing
	c.rights.mu.Unlock()

	if len(missing) > 0 && !slices.Equal(missing, before) {
		c.log.WarnContext(ctx, "permission denied: the service's user lacks rights at a broker",
			"broker", broker, "missing", missing)
	}
}

// missingRights tests each right that the service needs on a topic, by requests
// that change nothing. An error means that the broker did not answer.
func (c *Client) missingRights(ctx context.Context, broker, topic string) (result topicRights, err error) {
	reader := c.remote.Reader()

	if topic == halfMessages {
		topic = c.halfTopicOf(broker)
		_, queryErr := reader.QueryByUniqKey(ctx, broker, topic, remoting.UniqKey(), time.Time{}, time.Time{})
		_, startErr := reader.MinOffset(ctx, broker, topic, 0)

		err = errors.Join(result.record("Sub", topic, queryErr), result.record("Get", topic, startErr))
		return result, err
	}

	// No topic has this queue, so the broker refuses the message, but it checks
	// the right first.
	_, sendErr := c.remote.Sender().Send(ctx, broker, &remoting.SendRequest{
		Topic:   topic,
		QueueID: math.MaxInt32,
		Body:    []byte("{}"),
	})
	result.fatal = remoting.IsForbidden(sendErr)

	// RocketMQ 5.5.1 accepts Sub for the end of a queue, but not for its start.
	_, startErr := reader.MinOffset(ctx, broker, topic, 0)
	end, endErr := reader.MaxOffset(ctx, broker, topic, 0)
	_, pullErr := reader.Pull(ctx, broker, recoveryGroup, topic, 0, end, 1, 0)

	err = errors.Join(result.record("Pub", topic, sendErr), result.record("Get", topic, startErr),
		result.record("Get", topic, endErr), result.record("Sub", topic, pullErr))
	return result, err
}

// record remembers the right if the broker has refused a request for lack of it. It
// returns the request's error if the broker did not answer.
func (r *topicRights) record(right, topic string, err error) error {
	switch {
	case err == nil:
	case remoting.IsForbidden(err):
		resource := "Topic:" + topic
		if strings.Contains(strings.ToLower(err.Error()), "group:"+recoveryGroup) {
			resource = "Group:" + recoveryGroup
		}
		r.missing = append(r.missing, right+" on "+resource)
	case remoting.IsCode(err, remoting.CodeNoSubscriptionGroup):
		r.missing = append(r.missing, "the consumer group "+recoveryGroup+" itself, which this broker does not create")
	default:
		if _, answered := errors.AsType[*remoting.BrokerError](err); !answered {
			return err
		}
	}

	return nil
}

// rightsChecks returns a check for each broker where rights are missing.
func (c *Client) rightsChecks() (checks []Check) {
	c.rights.mu.Lock()
	defer c.rights.mu.Unlock()

	for _, broker := range c.Brokers() {
		tested := c.rights.byBroker[broker]
		if tested == nil || len(tested.byTopic) == 0 {
			continue
		}

		result := tested.summary()
		words := fmt.Sprintf("the service's user lacks %s", strings.Join(result.missing, ", "))
		check := Check{Name: "rights:" + broker, Detail: words, Degrades: !result.fatal}
		if result.fatal {
			check.Err = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonSettings, Detail: words}
		}
		checks = append(checks, check)
	}

	return checks
}

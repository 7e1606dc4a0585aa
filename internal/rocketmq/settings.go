package rocketmq

import (
	"context"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	settingsTTL           = 30 * time.Second // how long a topic's settings are cached
	settingsRetryInterval = time.Second      // wait before asking for the settings again after an error
)

// settings caches the brokers' settings for topics.
type settings struct {
	inflight singleflight.Group
	mu       sync.Mutex
	known    map[brokerTopic]topicSetting
}

type brokerTopic struct{ broker, topic string }

type topicSetting struct {
	compacted bool
	expiresAt time.Time
}

// Refusals returns the reasons, each with its field, for which the broker would
// refuse the message or not keep it; see messages.Broker. It asks the broker
// for the topic's settings from time to time. If the broker does not answer,
// Refusals returns no reasons.
func (c *cluster) Refusals(ctx context.Context, m *txn.Message) []*txn.SendError {
	var refusals []*txn.SendError
	if !m.DeliverAt.IsZero() {
		if refusal := c.timeRefusal(ctx, m); refusal != nil {
			refusals = append(refusals, refusal)
		}
	}

	if m.DelayLevel > 0 {
		if refusal := c.levelRefusal(ctx, m); refusal != nil {
			refusals = append(refusals, refusal)
		}
	}

	keyless := len(m.Keys) == 0 && m.TxID == ""
	if keyless && c.remote.BrokerVersion(m.Queue.Broker) >= remoting.VersionTimer &&
		c.isCompacted(ctx, brokerTopic{m.Queue.Broker, m.Topic}) {
		refusals = append(refusals, InvalidFieldError(txn.FieldKeys, textKeyMissing))
	}

	return refusals
}

func (c *cluster) isCompacted(ctx context.Context, at brokerTopic) bool {
	s := &c.settings
	s.mu.Lock()
	known := s.known[at]
	s.mu.Unlock()

	if time.Now().Before(known.expiresAt) {
		return known.compacted
	}

	answer, _, _ := s.inflight.Do(at.broker+" "+at.topic, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timing.ShortTimeout)
		defer cancel()

		config, err := c.remote.Admin().TopicConfig(ctx, at.broker, at.topic)
		next := topicSetting{config.Compacted(), time.Now().Add(settingsTTL)}
		if err != nil {
			next = topicSetting{known.compacted, time.Now().Add(settingsRetryInterval)}
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		s.known[at] = next

		return next.compacted, nil
	})

	return answer.(bool) //nolint:forcetypeassert // the function above returns nothing else
}

// MaxBody returns the size of the largest body that any broker takes, in bytes.
// It asks the brokers each time, because the setting can change while they run.
// For a broker that does not tell, it returns the limit of the protocol.
func (c *cluster) MaxBody(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, c.timing.ShortTimeout)
	defer cancel()

	largest := txn.MaxMessageSize
	for _, broker := range c.Brokers() {
		config, err := c.remote.Admin().BrokerConfig(ctx, broker)
		size, parseErr := strconv.Atoi(config["maxMessageSize"])
		if err != nil || parseErr != nil {
			return remoting.MaxBody
		}
		largest = max(largest, size)
	}

	return min(largest, remoting.MaxBody)
}

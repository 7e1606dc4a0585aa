package remoting

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Admin changes topics, and reads the settings of topics and brokers.
type Admin struct{ client *Client }

// Admin returns the Admin that uses the connections of this client.
func (c *Client) Admin() Admin { return Admin{c} }

// topicPollInterval is how long CreateTopic waits before it asks the name
// servers again.
const topicPollInterval = 20 * time.Millisecond

// CreateTopic creates a topic with this number of queues on every master. It
// waits until the name servers know the route, or until ctx ends. Do not resize
// a topic with it, because a name server can miss a change (rocketmq#10438).
func (a Admin) CreateTopic(ctx context.Context, topic string, queues int) error {
	masters, err := a.Masters(ctx)
	if err != nil {
		return err
	}

	return a.CreateTopicOn(ctx, masters, topic, queues)
}

// Masters asks the name servers for the masters of all clusters, sorted by name.
func (a Admin) Masters(ctx context.Context) ([]Master, error) {
	return a.client.nameservers.fetchMasters(ctx)
}

// CreateTopicOn is CreateTopic for the given masters. It stops at the first
// master that fails, and the earlier ones keep the topic.
func (a Admin) CreateTopicOn(ctx context.Context, masters []Master, topic string, queues int) error {
	if len(masters) == 0 {
		return fmt.Errorf("creating topic %q: %w: name servers list none", topic, ErrUnknownBroker)
	}

	req := topicRequest(topic, QueueData{Read: queues, Write: queues, Perm: PermRead | PermWrite})
	for _, m := range masters {
		if err := a.callMaster(ctx, m, req); err != nil {
			return fmt.Errorf("master %s: %w", m.Name, err)
		}
	}

	return a.awaitRoute(ctx, topic, len(masters), queues)
}

func topicRequest(topic string, share QueueData, attributes ...string) *request {
	header := fieldList{
		{"defaultTopic", NoDefaultTopic},
		{"order", "false"},
		{"perm", strconv.Itoa(share.Perm)},
		{"readQueueNums", strconv.Itoa(share.Read)},
		{fieldTopic, topic},
		{"topicFilterType", "SINGLE_TAG"},
		{"topicSysFlag", "0"},
		{"writeQueueNums", strconv.Itoa(share.Write)},
	}
	if len(attributes) > 0 {
		header = append(header, Field{"attributes", strings.Join(attributes, ",")})
	}

	return &request{op: "create topic", code: codeUpdateTopic, header: header}
}

// ChangeTopic sets the queues and the permission that one master, share.Broker,
// has for a topic. It also applies attribute changes, such as
// "+message.type=FIFO". It does not wait until the name servers know the new
// route.
func (a Admin) ChangeTopic(ctx context.Context, topic string, share QueueData, attributes ...string) error {
	_, err := a.client.callBroker(ctx, share.Broker, topicRequest(topic, share, attributes...))
	return err
}

// callMaster is callBroker, but first connects to the broker if necessary.
func (a Admin) callMaster(ctx context.Context, m Master, req *request) error {
	a.client.ensureLink(m)
	if l := (*a.client.links.Load())[m.Name]; l != nil {
		waitFor(ctx, l.tried)
	}

	_, err := a.client.callBroker(ctx, m.Name, req)
	return err
}

func (a Admin) awaitRoute(ctx context.Context, topic string, masters, queues int) error {
	for {
		route, err := a.client.RefreshRoute(ctx, topic)
		if err == nil && len(route.Queues) >= masters && allHaveQueues(route, queues) {
			return nil
		}

		if ctx.Err() != nil {
			return fmt.Errorf("waiting for the route of topic %q: %w", topic, errors.Join(ctx.Err(), err))
		}
		pause.For(ctx, topicPollInterval)
	}
}

func allHaveQueues(route *Route, queues int) bool {
	for _, q := range route.Queues {
		if q.Writable() != queues || q.Read != queues {
			return false
		}
	}
	return true
}

// DeleteTopic deletes a topic on every master and in the name servers.
func (a Admin) DeleteTopic(ctx context.Context, topic string) error {
	masters, err := a.client.nameservers.fetchMasters(ctx)
	if err != nil {
		return err
	}

	atBroker := &request{op: "delete topic", code: codeDeleteTopic, header: fieldList{{fieldTopic, topic}}}
	for _, m := range masters {
		if err := a.callMaster(ctx, m, atBroker); err != nil {
			return err
		}
	}

	a.client.forgetRoute(topic)
	return a.ForgetTopic(ctx, topic)
}

// ForgetTopic deletes a topic only in the name servers. The brokers that have
// it register it again within 60 s.
func (a Admin) ForgetTopic(ctx context.Context, topic string) error {
	return a.client.nameservers.askAll(ctx, &request{
		op:     "forget topic",
		code:   codeForgetTopic,
		header: fieldList{{fieldTopic, topic}},
	})
}

// BrokerConfig returns a broker's settings by their names in broker.conf.
func (a Admin) BrokerConfig(ctx context.Context, broker string) (map[string]string, error) {
	reply, err := a.client.callBroker(ctx, broker, &request{op: "broker's configuration", code: codeBrokerConfig})
	if err != nil {
		return nil, err
	}

	settings := make(map[string]string)
	for line := range strings.Lines(string(reply.Body)) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), "="); ok {
			settings[name] = value
		}
	}

	return settings, nil
}

// TopicConfig is a broker's own configuration of a topic.
type TopicConfig struct {
	QueueData
	Attributes map[string]string // those that differ from their defaults, for example cleanup.policy
}

// Compacted reports whether the broker keeps only the last message of each key.
// Such a topic accepts no messages without keys.
func (c *TopicConfig) Compacted() bool { return c.Attributes["cleanup.policy"] == "COMPACTION" }

// TopicConfig asks a broker for its own configuration of a topic
// (GET_TOPIC_CONFIG, since RocketMQ 5.0). If the broker does not have the
// topic, the error is a BrokerError with CodeTopicNotExist.
func (a Admin) TopicConfig(ctx context.Context, broker, topic string) (TopicConfig, error) {
	req := &request{op: "topic's configuration", code: codeTopicConfig, header: fieldList{{fieldTopic, topic}}}
	reply, err := a.client.callBroker(ctx, broker, req)
	if err != nil {
		return TopicConfig{}, err
	}

	var data struct {
		ReadQueueNums  int               `json:"readQueueNums"`
		WriteQueueNums int               `json:"writeQueueNums"`
		Perm           int               `json:"perm"`
		Attributes     map[string]string `json:"attributes"`
	}
	if err := unmarshalLoose(reply.Body, &data); err != nil {
		return TopicConfig{}, fmt.Errorf("topic's configuration: %w", err)
	}

	share := QueueData{Broker: broker, Read: data.ReadQueueNums, Write: data.WriteQueueNums, Perm: data.Perm}
	return TopicConfig{QueueData: share, Attributes: data.Attributes}, nil
}

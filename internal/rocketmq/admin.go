package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// ErrMisplacedTopic means that a topic exists, but not on every master of its
// cluster. Adding masters would move shard keys, so an operator has to decide.
var ErrMisplacedTopic = errors.New("an existing topic is never changed, because shard keys would move")

// TopicSpec says where and how a missing topic is created.
type TopicSpec struct {
	Cluster string // may be empty if there is only one cluster, or the topic exists
	Queues  int    // on each master
}

// EnsuredTopic describes a topic that is on every master of its cluster.
type EnsuredTopic struct {
	Queues    int // on the first master
	Created   bool
	Elsewhere []string // masters outside the requested cluster that have the topic too
}

// EnsureTopic creates a topic on every master of one cluster, unless a broker
// has it already. It waits until the name servers know a new topic.
func (c *Client) EnsureTopic(ctx context.Context, topic string, spec TopicSpec) (EnsuredTopic, error) {
	route, err := c.remote.RefreshRoute(ctx, topic)
	if remoting.IsCode(err, remoting.CodeTopicNotExist) {
		route = &remoting.Route{}
	} else if err != nil {
		return EnsuredTopic{}, routeError(topic, err)
	}

	queues := make(map[string]int) // by the masters that have the topic
	for _, share := range route.Queues {
		queues[share.Broker] = share.Write
	}
	if len(queues) == 0 && len(route.Absent) > 0 {
		return EnsuredTopic{}, fmt.Errorf("it exists on %s, which has no master now; %w",
			strings.Join(route.Absent, ", "), ErrMisplacedTopic)
	}

	all, err := c.remote.Admin().Masters(ctx)
	if err != nil {
		return EnsuredTopic{}, err
	}

	masters, err := chooseMasters(all, spec.Cluster, queues)
	if err != nil {
		return EnsuredTopic{}, err
	}

	if err := c.addUnlisted(ctx, topic, masters, queues); err != nil {
		return EnsuredTopic{}, err
	}
	if len(queues) > 0 {
		return existingTopic(topic, masters, queues)
	}

	if err := c.remote.Admin().CreateTopicOn(ctx, masters, topic, spec.Queues); err != nil {
		return EnsuredTopic{}, err
	}

	return EnsuredTopic{Queues: spec.Queues, Created: true}, nil
}

// Masters returns the names of all brokers that have a master now, whichever
// topics they have.
func (c *Client) Masters(ctx context.Context) ([]string, error) { return c.remote.Masters(ctx) }

// chooseMasters returns the masters that should have a topic: those of the
// named cluster, or else of the clusters that have the topic, or else of the
// only cluster.
func chooseMasters(all []remoting.Master, cluster string, queues map[string]int) ([]remoting.Master, error) {
	var clusters, chosen []string
	for _, m := range all {
		clusters = append(clusters, m.Cluster)
		if _, ok := queues[m.Name]; ok {
			chosen = append(chosen, m.Cluster)
		}
	}

	slices.Sort(clusters)
	clusters = slices.Compact(clusters)
	listed := strings.Join(clusters, ", ")

	switch {
	case len(all) == 0:
		return nil, errors.New("the name servers list no master")
	case cluster != "" && !slices.Contains(clusters, cluster):
		return nil, fmt.Errorf("the name servers list no master of the cluster %q, only of %s", cluster, listed)
	case cluster != "":
		chosen = []string{cluster}
	case len(clusters) == 1:
		chosen = clusters
	case len(chosen) == 0:
		return nil, fmt.Errorf("the name servers list several clusters (%s): choose one with --cluster", listed)
	}

	return slices.DeleteFunc(all, func(m remoting.Master) bool { return !slices.Contains(chosen, m.Cluster) }), nil
}

// addUnlisted asks the masters that are not in queues for the topic, because a
// name server can lack a topic for a minute. A silent master is an error, so
// that no topic is created on only the others.
func (c *Client) addUnlisted(
	ctx context.Context, topic string, masters []remoting.Master, queues map[string]int,
) error {
	for _, m := range masters {
		if _, ok := queues[m.Name]; ok {
			continue
		}

		config, err := c.remote.Admin().TopicConfig(ctx, m.Name, topic)
		if err == nil {
			queues[m.Name] = config.Write
			continue
		}

		// Any refusal counts as "no", because RocketMQ 4 lacks this request.
		if _, answered := errors.AsType[*remoting.BrokerError](err); !answered {
			return fmt.Errorf("master %s does not answer: %w", m.Name, err)
		}
	}

	return nil
}

// existingTopic describes a topic that at least one broker has. It returns
// ErrMisplacedTopic unless all the masters have it.
func existingTopic(topic string, masters []remoting.Master, queues map[string]int) (EnsuredTopic, error) {
	var having, lacking, addresses []string
	for _, m := range masters {
		if _, ok := queues[m.Name]; ok {
			having = append(having, m.Name)
		} else {
			lacking = append(lacking, m.Name)
			addresses = append(addresses, m.Addr)
		}
	}

	elsewhere := slices.Sorted(maps.Keys(queues))
	elsewhere = slices.DeleteFunc(elsewhere, func(name string) bool { return slices.Contains(having, name) })
	if len(having) == 0 {
		return EnsuredTopic{}, fmt.Errorf("it exists only outside the cluster %s, on %s; %w",
			masters[0].Cluster, strings.Join(elsewhere, ", "), ErrMisplacedTopic)
	}

	count := queues[having[0]]
	if len(lacking) == 0 {
		return EnsuredTopic{Queues: count, Elsewhere: elsewhere}, nil
	}

	var commands strings.Builder
	for _, address := range addresses {
		fmt.Fprintf(&commands, "\n  mqadmin updateTopic -n NAMESERVER:9876 -b %s -t %s -r %d -w %[3]d",
			address, topic, count)
	}

	return EnsuredTopic{}, fmt.Errorf(
		"it is on %s, but missing on %s; %w (see docs/routing.md#when-queues-change). To add it:%s",
		strings.Join(having, ", "), strings.Join(lacking, ", "), ErrMisplacedTopic, commands.String())
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/txn"
)

type topicsCommand struct {
	Create topicsCreateCommand `cmd:"" help:"Create a topic on every master of a cluster. A topic that exists is never changed."`
}

type topicsCreateCommand struct {
	Name        *string `arg:"" optional:"" help:"The topic to create; default: all missing topics of the kinds file."`
	Queues      *int    `placeholder:"N" help:"Queues on each master; 8 by default. Shard keys move if you change the number later."`
	ClusterName string  `name:"cluster" placeholder:"NAME" help:"The RocketMQ cluster (brokerClusterName). Required if the name servers list several."`
	Config      string  `env:"TXSVC_CONFIG" placeholder:"FILE" help:"YAML file of kinds and topics."`
	Dir         string  `default:".txsvc" help:"Directory of a running txsvc dev, used if no name servers are set."`
	server.Cluster
}

const (
	defaultQueues = 8
	maxQueues     = 1024 // a larger number is probably a typing error, and a topic cannot shrink safely
)

// Run creates the missing topics, and prints a line for each topic.
func (c *topicsCreateCommand) Run(ctx context.Context, code server.Code, out output) error {
	queues := defaultQueues
	if c.Queues != nil {
		queues = *c.Queues
	}
	if queues < 1 || queues > maxQueues {
		return fmt.Errorf("--queues must be between 1 and %d", maxQueues)
	}

	names, err := c.topicNames(ctx, code, out)
	if err != nil {
		return err
	}
	if c.Proxy != "" {
		return errors.New("TXSVC_PROXY: a proxy cannot create topics: create them at your provider " +
			"(docs/managed.md says which type to choose)")
	}

	spec := rocketmq.TopicSpec{Cluster: c.ClusterName, Queues: queues}
	return createTopics(ctx, c.Cluster, c.Dir, names, spec, func(t topicState) error {
		if len(t.elsewhere) > 0 {
			fmt.Fprintf(out.stderr, "warning: topic %s is also on %s in another cluster, so messages go there too\n",
				t.Topic, strings.Join(t.elsewhere, ", "))
		}
		if c.Name != nil && c.Queues != nil && t.Queues != queues {
			return fmt.Errorf("topic %s exists with %d queues, and is not changed, because shard keys would move "+
				"(see docs/routing.md#when-queues-change)", t.Topic, t.Queues)
		}

		if out.json {
			return writeJSON(out.stdout, t)
		}

		state := "exists"
		if t.Created {
			state = "was created"
		}
		_, err := fmt.Fprintf(out.stdout, "topic %s %s with %d queues\n", t.Topic, state, t.Queues)
		return err
	})
}

// topicNames returns the topics that have to exist. It also takes missing settings
// from a running txsvc dev.
func (c *topicsCreateCommand) topicNames(ctx context.Context, code server.Code, out output) ([]string, error) {
	if c.Name != nil {
		if mistake := txn.CheckTopic(*c.Name); mistake != "" {
			return nil, fmt.Errorf("topic %q: %s", *c.Name, mistake)
		}
		return []string{*c.Name}, devSettings{cluster: &c.Cluster}.fill(ctx, out, c.Dir)
	}

	if err := (devSettings{cluster: &c.Cluster, config: &c.Config}).fill(ctx, out, c.Dir); err != nil {
		return nil, err
	}
	if c.Config == "" {
		return nil, errors.New("name a topic, or set TXSVC_CONFIG to create the topics of that file")
	}

	file, err := config.Load(c.Config, code.Selectors)
	if err != nil {
		return nil, err
	}

	return server.TopicNames(file), nil
}

// topicState is a topic after createTopics.
type topicState struct {
	Topic   string `json:"topic"`
	Queues  int    `json:"queues"` // on one master
	Created bool   `json:"created"`

	elsewhere []string // masters of other clusters that have the topic too
}

// createTopics creates the topics that no broker has, and calls done for each
// topic that is complete. A misplaced topic is an error, but does not keep the
// later topics from being created.
func createTopics(
	ctx context.Context,
	cluster server.Cluster,
	dir string,
	names []string,
	spec rocketmq.TopicSpec,
	done func(topicState) error,
) error {
	return withClient(ctx, cluster, dir, "txsvc-admin", slog.New(slog.DiscardHandler), func(mq *rocketmq.Client) error {
		var failures []error
		for _, name := range names {
			state, err := createTopic(ctx, mq, name, spec)
			if errors.Is(err, rocketmq.ErrMisplacedTopic) {
				failures = append(failures, err)
				continue
			}

			if err == nil {
				err = done(state)
			}
			if err != nil {
				failures = append(failures, err)
				break
			}
		}

		return errors.Join(failures...)
	})
}

func createTopic(ctx context.Context, mq *rocketmq.Client, name string, spec rocketmq.TopicSpec) (topicState, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*serverTimeout)
	defer cancel()

	topic, err := mq.EnsureTopic(ctx, name, spec)
	if err != nil {
		return topicState{}, fmt.Errorf("creating topic %s: %w", name, withoutCode(err))
	}

	return topicState{Topic: name, Queues: topic.Queues, Created: topic.Created, elsewhere: topic.Elsewhere}, nil
}

package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/server"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

type routeCommand struct {
	Show   routeShowCommand   `cmd:"" default:"withargs" help:"Show the queue of one shard key, or the distribution of many keys."`
	Accept routeAcceptCommand `cmd:"" help:"Accept a topic's current queues, so that selectors with on_change: refuse use them."`
	Gone   routeGoneCommand   `cmd:"" help:"Declare a broker permanently gone, and send its waiting messages to other queues."`
	Back   routeBackCommand   `cmd:"" help:"Resume using a broker that was declared gone."`
}

// routeSource has the flags that tell the route commands where to find
// selectors and queues.
type routeSource struct {
	Config string `env:"TXSVC_CONFIG" placeholder:"FILE" help:"YAML file of kinds and topics; default: the file of a running txsvc dev."`
	Dir    string `default:".txsvc" help:"Directory of a running txsvc dev, used if no name servers are set."`
	server.Database
	server.Cluster
	server.Logging
}

// fillFromDev fills in the settings of a running txsvc dev.
func (s *routeSource) fillFromDev(ctx context.Context, out output) error {
	if s.LogLevel == "info" {
		s.LogLevel = "warn" // keep the terminal quiet
	}

	return devSettings{cluster: &s.Cluster, databaseURL: &s.DatabaseURL, config: &s.Config}.fill(ctx, out, s.Dir)
}

func (s *routeSource) file(code server.Code) (*config.File, error) {
	if s.Config == "" {
		return nil, errors.New("TXSVC_CONFIG is not set: it names the YAML file of kinds and topics")
	}

	return config.Load(s.Config, code.Selectors)
}

// destinations returns how the topic's messages are routed: those without a
// kind first, and then by kind.
func (s *routeSource) destinations(
	code server.Code, topic string,
) (topicDefault txn.Destination, kinds []*txn.Kind, err error) {
	file, err := s.file(code)
	if err != nil {
		return topicDefault, nil, err
	}

	all, _, err := code.Kinds(file)
	if err != nil {
		return topicDefault, nil, err
	}

	configured, ok := file.Topics[topic]
	if !ok {
		return topicDefault, nil, fmt.Errorf("%s has no topic %s; it has %s",
			file.Name, topic, strings.Join(server.TopicNames(file), ", "))
	}

	// Published messages follow the topic's order, and so its accepted queues.
	topicDefault, err = code.Destination(topic, configured.Selector, configured.Ordered)
	if err != nil {
		return topicDefault, nil, err
	}

	for _, k := range all {
		if k.Topic == topic {
			kinds = append(kinds, k)
		}
	}

	return topicDefault, kinds, nil
}

// withTopics calls do with a client that can list the queues of topics.
func (s *routeSource) withTopics(ctx context.Context, out output, do func(topicReader) error) error {
	return withTopics(ctx, s.Cluster, s.Dir, "txsvc-route", out.logger(s.Logging, out.stderr), do)
}

// withAccepted opens the database, and calls do with its store of accepted queues.
func (s *routeSource) withAccepted(ctx context.Context, out output, do func(*accepted.Lists) error) error {
	db, err := server.OpenDatabase(ctx, s.DatabaseURL, txn.DefaultTiming(), out.logger(s.Logging, out.stderr))
	if err != nil {
		return err
	}
	defer db.Close()

	return do(accepted.New(db))
}

type routeShowCommand struct {
	Topic   string            `arg:"" help:"The topic."`
	Kind    string            `help:"Use this kind's selector instead of the topic's."`
	Key     string            `short:"k" help:"The shard key of one message."`
	Stdin   bool              `help:"Read one shard key per line, and show how they spread over the queues."`
	Arg     string            `placeholder:"JSON" help:"The selector_arg to use for every key."`
	Payload string            `placeholder:"JSON" help:"Payload, for selectors that look at it."`
	Header  map[string]string `placeholder:"NAME=VALUE" help:"Request headers, for selectors that read a header."`
	Queues  int               `help:"Simulate this number of queues per broker, instead of asking RocketMQ."`
	Brokers int               `default:"1" help:"Number of brokers that --queues simulates (broker-a, broker-b, …)."`
	routeSource
}

// Run prints where messages would go. Nothing is sent.
func (c *routeShowCommand) Run(ctx context.Context, code server.Code, out output) error {
	if err := errors.Join(c.validate(), c.fillFromDev(ctx, out)); err != nil {
		return err
	}

	d, err := c.destination(code)
	if err != nil {
		return err
	}
	queues, err := c.candidateQueues(ctx, out, d)
	if err != nil {
		return err
	}

	if c.Stdin && txn.IsAnyQueue(queues) {
		return errors.New("keys have no effect on the spread: " + txn.AnyRoute.Reason)
	}
	if c.Stdin {
		return c.showSpread(os.Stdin, out, d, queues)
	}
	return c.showRoute(out, d, queues)
}

func (c *routeShowCommand) validate() error {
	switch {
	case c.Stdin == (c.Key != ""):
		return errors.New("give either --key or --stdin")
	case c.Arg != "" && !json.Valid([]byte(c.Arg)):
		return errors.New("--arg is not JSON; a string needs its quotes: --arg '\"canary\"'")
	case c.Payload != "" && !json.Valid([]byte(c.Payload)):
		return errors.New("--payload is not JSON")
	case c.Queues < 0, c.Queues > 0 && (c.Brokers < 1 || c.Brokers > 26):
		return errors.New("--queues must be positive, and --brokers between 1 and 26")
	}
	return nil
}

// destination returns the topic and selector that the flags name.
func (c *routeShowCommand) destination(code server.Code) (txn.Destination, error) {
	topicDefault, kinds, err := c.destinations(code, c.Topic)
	if err != nil || c.Kind == "" {
		return topicDefault, err
	}

	for _, k := range kinds {
		if k.Name == c.Kind {
			return k.Destination, nil
		}
	}

	return topicDefault, fmt.Errorf("topic %s has no kind %q", c.Topic, c.Kind)
}

// candidateQueues returns the queues that replicas choose from.
func (c *routeShowCommand) candidateQueues(
	ctx context.Context, out output, d txn.Destination,
) (queues []txn.Queue, err error) {
	if c.Queues > 0 {
		for b := range c.Brokers {
			for id := range c.Queues {
				queues = append(queues, txn.Queue{Broker: devstack.BrokerName(b), ID: id})
			}
		}
		return queues, nil
	}

	if c.isNormalTopic(ctx, out) {
		return []txn.Queue{txn.AnyQueue}, nil
	}

	if d.Java {
		err := c.withTopics(ctx, out, func(mq topicReader) error {
			java, err := mq.JavaQueues(ctx, c.Topic)
			if java.Order != "" || d.OnChange != txn.OnChangeRefuse {
				queues = java.Queues
			}
			return withoutCode(err)
		})
		if err != nil || len(queues) > 0 {
			return queues, err
		}
	}

	if d.OnChange == txn.OnChangeRefuse && c.DatabaseURL != "" {
		err := c.withAccepted(ctx, out, func(accepted *accepted.Lists) error {
			lists, err := accepted.AcceptedQueues(ctx, []string{c.Topic})
			queues = lists[c.Topic].Queues
			return err
		})
		if err != nil || len(queues) > 0 {
			return queues, err
		}
	}

	err = c.withTopics(ctx, out, func(mq topicReader) error {
		queues, err = mq.Queues(ctx, c.Topic)
		return withoutCode(err)
	})
	return queues, err
}

// isNormalTopic reports whether a proxy is known to pick the topic's queues.
func (c *routeShowCommand) isNormalTopic(ctx context.Context, out output) (isNormal bool) {
	if c.Proxy == "" {
		return false
	}

	// The accepted queues may still answer the question, so an error does not count.
	_ = c.withTopics(ctx, out, func(mq topicReader) error {
		live, err := mq.Queues(ctx, c.Topic)
		isNormal = txn.IsAnyQueue(live)
		return err
	})

	return isNormal
}

func (c *routeShowCommand) input(key string) txn.SelectorInput {
	header := make(http.Header)
	for name, value := range c.Header {
		header.Set(name, value)
	}

	in := txn.SelectorInput{ShardKey: key, Header: header.Get}
	if c.Arg != "" {
		in.Arg = json.RawMessage(c.Arg)
	}
	if c.Payload != "" {
		in.Payload = json.RawMessage(c.Payload)
	}

	return in
}

func (c *routeShowCommand) showRoute(out output, d txn.Destination, queues []txn.Queue) error {
	if mistakes := txn.CheckShardKey(c.Key); len(mistakes) > 0 {
		return fmt.Errorf("--key %s", mistakes[0].Message)
	}

	route, queue := txn.AnyRoute, "-"
	if !txn.IsAnyQueue(queues) {
		var err error
		route, err = d.Selector.Select(queues, c.input(c.Key))
		if err != nil {
			return withoutCode(err)
		}
		queue = route.Queue.String()
	}

	if out.json {
		return printRouteJSON(out.stdout, c.Topic, route, len(queues))
	}
	_, err := fmt.Fprintf(out.stdout, "queue     %s\nlane      %s\nselector  %s\nreason    %s\nqueues    %d\n",
		queue, orDash(route.Lane), route.Selector, route.Reason, len(queues))
	return err
}

// showSpread counts the keys per queue. It reads one key per line, and skips
// empty lines.
func (c *routeShowCommand) showSpread(r io.Reader, out output, d txn.Destination, queues []txn.Queue) error {
	s := routing.NewSpread(queues, d.Selector)
	in := c.input("")

	lines := bufio.NewScanner(plaintext.NewReader(r))
	n := 0
	for lines.Scan() {
		n++
		in.ShardKey = lines.Text()
		if in.ShardKey == "" {
			continue
		}
		if mistakes := txn.CheckShardKey(in.ShardKey); len(mistakes) > 0 {
			return fmt.Errorf("line %d: the key %s", n, mistakes[0].Message)
		}

		s.Add(in)
	}

	if err := lines.Err(); err != nil {
		return fmt.Errorf("reading keys near line %d: %w", max(n, 1), err)
	}

	if out.json {
		return printSpreadJSON(out.stdout, s.Distribution())
	}
	return printSpread(out.stdout, s.Distribution())
}

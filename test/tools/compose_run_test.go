package tools

import (
	"errors"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/transport"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestComposeRuns starts the commands of docker-compose.yml as processes, with
// their files and environments. Then it follows the README and the manual, and
// stops the services. A server of the test stands in for the container of
// PostgreSQL, and Grafana is left out.
func TestComposeRuns(t *testing.T) {
	t.Parallel()
	c := newContainers(t, "P@ssw0rd")
	c.installRocketMQ()

	for _, name := range []string{"namesrv", "broker"} {
		c.start(name)
		await.Success(t, 2*time.Minute, func() error {
			return c.command(name, c.project.Services[name].HealthCheck.Test[1:]...).Run()
		})
	}
	c.run("topics")
	c.run("migrate")
	for _, name := range []string{"proxy", "txsvc", "prometheus"} {
		c.start(name)
	}

	s := &servicetest.Service{T: t, URL: c.local.Replace("http://txsvc:8080")}
	a := s.Ready().MustPost("/v1/orders", servicetest.Order("", "customer-7"), http.StatusCreated)
	read := c.start("tail")
	await.True(t, servicetest.ReadyTimeout, "tail shows the order", func() bool {
		return strings.Contains(read.String(), a.ID)
	})
	c.stop("tail")

	checkConsumers(t, c)
	checkPrometheus(t, c)
	checkOwnKinds(t, c, s)
	checkStop(t, c)
}

// checkConsumers checks that the proxy knows the topic, and that the group
// "ordered" is ordered.
func checkConsumers(t *testing.T, c *containers) {
	address := c.local.Replace("127.0.0.1:8081")
	conn, err := transport.New(transport.Config{Address: address, ClientID: "consumer", Dialer: new(net.Dialer)})
	if err != nil {
		t.Fatal(err)
	}
	clients := wire.New(address, "", conn)
	defer clients.Close()
	await.Success(t, 2*time.Minute, func() error {
		_, err := clients.Route(t.Context(), "orders")
		return err
	})

	const codeGetGroup = 352
	group, err := devstack.Request(t.Context(), c.local.Replace("127.0.0.1:10911"), codeGetGroup,
		`{"group": "ordered"}`, "")
	if want := `"consumeMessageOrderly":true`; err != nil || !strings.Contains(group, want) {
		t.Errorf("got the group %s (%v), want %s", group, err, want)
	}
}

func checkPrometheus(t *testing.T, c *containers) {
	prometheus := &servicetest.Service{T: t, URL: c.local.Replace("http://prometheus:9090")}
	await.True(t, time.Minute, "Prometheus counts the order", func() bool {
		got, _ := servicetest.QueryPrometheus(prometheus.URL, `sum(txsvc_transactions_total{outcome="committed"})`)
		return got == "1"
	})
	if _, rules := prometheus.Page("/api/v1/rules"); !strings.Contains(rules, "txsvc_duplicates_suspected_total") {
		t.Errorf("got the rules %s, want those of the service", rules)
	}
}

// checkOwnKinds follows docs/deploy.md#compose with the tutorial's kind. Then
// it edits the file, and repeats the last command.
func checkOwnKinds(t *testing.T, c *containers, s *servicetest.Service) {
	tutorial := manual.Blocks(t, "../../docs/tutorial.md#4-write-a-transaction-of-your-own", "sh")
	writeKinds, _, _ := strings.Cut(tutorial[1], "bin/txsvc")
	steps := manual.Blocks(t, "../../docs/deploy.md#compose", "sh")[0]
	lines := slices.Collect(strings.Lines(steps))
	newTopic := strings.NewReplacer("points:", "bonus:", "topic: points", "topic: bonus")

	for _, round := range []struct{ topic, script string }{
		{"points", writeKinds + steps},
		{"bonus", newTopic.Replace(writeKinds) + lines[len(lines)-1]},
	} {
		c.shell(round.script)

		a := s.Ready().MustPost("/v1/transactions",
			`{"kind": "points.change", "shard_key": "customer-7", "payload": {"amount": 1}}`, http.StatusCreated)
		if want := `"topic":"` + round.topic + `"`; !strings.Contains(a.Raw, want) {
			t.Fatalf("got the answer %s, want %s", a.Raw, want)
		}
		if got := c.run("tail", "tail", round.topic, "--from-start", "--count=1"); !strings.Contains(got, a.ID) {
			t.Errorf("got %s in the topic %s, want the message of %s", got, round.topic, a.ID)
		}
	}
}

// checkStop stops the services in Compose's order. The broker removes the file
// abort only when it has closed its store.
func checkStop(t *testing.T, c *containers) {
	abort := c.local.Replace("/home/rocketmq/store/abort")
	if _, err := os.Stat(abort); err != nil {
		t.Fatalf("the running broker: %v", err)
	}

	for _, name := range []string{"prometheus", "txsvc", "proxy", "broker", "namesrv"} {
		c.stop(name)
	}

	if _, err := os.Stat(abort); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got the file abort (%v), want a cleanly closed store", err)
	}
}

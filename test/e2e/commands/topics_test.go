package commands

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// txsvc topics create makes the missing topics, and never changes one that exists.
func TestTopicsCreate(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	named := e.Topic + "-named"
	configured := e.Topic + "-configured"
	unlisted := e.Topic + "-unlisted"
	file := e.WriteConfig(fmt.Sprintf("topics: {%s: {}, %s: {}}", e.Topic, configured))

	if err := errors.Join(e.MQ.Admin().CreateTopic(t.Context(), unlisted, 2),
		e.MQ.Admin().ForgetTopic(t.Context(), unlisted)); err != nil {
		t.Fatal(err)
	}

	env := []string{"TXSVC_NAMESERVERS=" + strings.Join(e.Nameservers, ",")}
	for _, step := range []struct {
		args, want string
		fails      bool
	}{
		{named + " --queues 3", "topic " + named + " was created with 3 queues\n", false},
		{named + " --json", `{"topic":"` + named + `","queues":3,"created":false}`, false},
		{named + " --queues 5", "exists with 3 queues, and is not changed", true},
		{unlisted, "exists with 2 queues", false},
		{
			"--config " + file,
			fmt.Sprintf("topic %s exists with %d queues\ntopic %s was created with 8 queues\n",
				e.Topic, servicetest.Queues, configured),
			false,
		},
		{"", "name a topic, or set TXSVC_CONFIG", true},
		{named + " --queues 0", "--queues must be between 1 and 1024", true},
		{"a/b", `topic "a/b": `, true},
		{"TBW102", "RocketMQ's own", true},
	} {
		out, err := servicetest.Command(t, env, strings.Fields("topics create "+step.args)...)
		if (err != nil) != step.fails || !strings.Contains(out, step.want) {
			t.Errorf("txsvc topics create %s: got %q (%v), want %q", step.args, out, err, step.want)
		}
	}

	for topic, want := range map[string]int{named: 3, configured: 8, e.Topic: servicetest.Queues} {
		if route, err := e.MQ.RefreshRoute(t.Context(), topic); err != nil || route.Queues[0].Usable() != want {
			t.Errorf("%s: got the route %+v (%v), want %d queues", topic, route, err, want)
		}
	}
}

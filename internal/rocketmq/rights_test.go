package rocketmq

import (
	"fmt"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestRightsTestContinues: a test that has run out of time goes on with the topics
// that are left, and then stops.
func TestRightsTestContinues(t *testing.T) {
	t.Parallel()
	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
	c := f.client
	broker := devstack.BrokerName(0)

	topics := []string{f.topic, f.newTopic(1), f.newTopic(1)}
	c.loadRoutes(t.Context(), topics)

	c.rights.testing.Lock() // keeps the client's own loop out
	defer c.rights.testing.Unlock()
	c.rights.hasUser = true
	c.rights.setTopics(topics)

	connectedAt, _ := c.remote.ConnectedSince(broker)
	all := c.untestedTopics(broker, connectedAt)
	if len(all) != len(topics)+1 {
		t.Fatalf("got the untested topics %q, want all and that of half messages", all)
	}

	c.testTopics(t.Context(), broker, all[:2])
	rest := c.untestedTopics(broker, connectedAt)
	if !slices.Equal(rest, all[2:]) {
		t.Errorf("got the untested topics %q, want %q", rest, all[2:])
	}

	c.testTopics(t.Context(), broker, rest)
	if got := c.untestedTopics(broker, connectedAt); len(got) > 0 {
		t.Errorf("got the untested topics %q, want none", got)
	}
}

func TestManyMissingRightsAreCounted(t *testing.T) {
	t.Parallel()

	tested := testedRights{byTopic: make(map[string]topicRights)}
	for i := range 1000 {
		topic := fmt.Sprint("t", i)
		tested.byTopic[topic] = topicRights{missing: []string{"Sub on Group:g", "Pub on Topic:" + topic}, fatal: i == 999}
	}

	got := tested.summary()
	if len(got.missing) != 11 || got.missing[10] != "and 991 more" || !got.fatal {
		t.Errorf("got %+v, want ten rights, the number of the others, and fatal", got)
	}
}

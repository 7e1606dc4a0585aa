//go:build full || long

package remoting

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const (
	adminUser = "admin"
	adminKey  = "12345678"
)

func aclConfig() map[string]string {
	const (
		authentication = "org.apache.rocketmq.auth.authentication.provider."
		authorization  = "org.apache.rocketmq.auth.authorization.provider."
	)
	inner := `{"accessKey":"` + adminUser + `","secretKey":"` + adminKey + `"}`

	return map[string]string{
		"authenticationEnabled":                "true",
		"authenticationProvider":               authentication + "DefaultAuthenticationProvider",
		"authenticationMetadataProvider":       authentication + "LocalAuthenticationMetadataProvider",
		"authorizationEnabled":                 "true",
		"authorizationProvider":                authorization + "DefaultAuthorizationProvider",
		"authorizationMetadataProvider":        authorization + "LocalAuthorizationMetadataProvider",
		"initAuthenticationUser":               `{"username":"` + adminUser + `","password":"` + adminKey + `"}`,
		"innerClientAuthenticationCredentials": inner,
	}
}

func TestBrokerWithAccessControl(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{BrokerConfig: aclConfig()})
	cfg := patientConfig(stack.Nameservers(), "signed")
	cfg.AccessKey = adminUser
	cfg.SecretKey = adminKey
	c := startClient(t, cfg, nil)
	topic := newTopic(t, c, 1)
	broker := anyBroker(t, c)

	sent, err := c.Sender().Send(t.Context(), broker, halfRequest(topic, 0, "body"))
	if err != nil {
		t.Fatal(err)
	}
	end(t, c, broker, topic, sent, Commit)
	assertQueue(t, c, topic, 0, 1)

	if _, err := c.Sender().SendBatch(t.Context(), broker, batchOf(topic, 0, 2)); err != nil {
		t.Error(err)
	}
	if err := c.Sender().SendOneWay(broker, &SendRequest{Topic: topic, Body: []byte("one-way")}); err != nil {
		t.Error(err)
	}
	assertQueue(t, c, topic, 0, 4)

	_, err = c.Reader().QueryByUniqKey(t.Context(), broker, topic, sent.UniqKey, time.Time{}, time.Time{})
	if err != nil {
		t.Error(err)
	}

	assertUnsignedRefused(t, stack, topic, broker)
}

// assertUnsignedRefused checks that the broker refuses the same request with a wrong
// key and without a key.
func assertUnsignedRefused(t *testing.T, stack *devstack.Stack, topic, broker string) {
	t.Helper()
	for _, keys := range [][2]string{{adminUser, "wrong"}, {"", ""}} {
		cfg := patientConfig(stack.Nameservers(), "unsigned")
		cfg.AccessKey = keys[0]
		cfg.SecretKey = keys[1]
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		if s := c.Status(); len(s.Brokers) != 1 || s.Brokers[0].Ready() || s.Brokers[0].Err == nil {
			t.Errorf("key %q: got %+v, want a refused heartbeat", keys[1], s)
		}

		if _, err := c.Sender().Send(t.Context(), broker, halfRequest(topic, 0, "body")); !IsCode(err, CodeNoPermission) {
			t.Errorf("key %q: got %v, want code %d", keys[1], err, CodeNoPermission)
		}
		if _, err := c.Sender().SendBatch(t.Context(), broker, batchOf(topic, 0, 2)); !IsCode(err, CodeNoPermission) {
			t.Errorf("batch, key %q: got %v, want code %d", keys[1], err, CodeNoPermission)
		}

		_ = c.Close(t.Context()) // fails, because the broker also refuses the request to unregister
	}
}

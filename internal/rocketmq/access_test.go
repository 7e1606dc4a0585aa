package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/await"
	"github.com/txsvc/txsvc/internal/tools/stacktest"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	accessTopic  = "access"
	accessSecret = "12345678"
)

// accounts is a file of access control 1.0 with three accounts: an administrator, a user with the rights that docs/operations.md
// lists, and a user without the last of them.
const accounts = `accounts:
- {accessKey: administrator, secretKey: "12345678", admin: true}
- {accessKey: permitted, secretKey: "12345678", admin: false, defaultTopicPerm: DENY, defaultGroupPerm: DENY,
   topicPerms: [access=PUB|SUB, RMQ_SYS_TRANS_HALF_TOPIC=SUB], groupPerms: [txsvc-recovery=SUB]}
- {accessKey: hindered, secretKey: "12345678", admin: false, defaultTopicPerm: DENY, defaultGroupPerm: DENY,
   topicPerms: [access=PUB|SUB, RMQ_SYS_TRANS_HALF_TOPIC=SUB], groupPerms: []}
`

// TestAccessControl: with the documented rights, the client can send a message and find it again, also by the index. Check names
// missing rights and a wrong secret. The test runs with several versions, because each checks signatures in its own way.
func TestAccessControl(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"4.9.7", "5.0.0", "5.1.4"} {
		t.Run(version, func(t *testing.T) {
			stack := stacktest.Private(t, devstack.Options{
				RocketMQVersion: version, BrokerConfig: stacktest.Patient(map[string]string{"aclEnable": "true"}), HomeFiles: map[string]string{"conf/plain_acl.yml": accounts},
			})
			accessControlled(t, stack)
		})
	}
	t.Run("2.0", func(t *testing.T) {
		const inner = `{"accessKey":"administrator","secretKey":"` + accessSecret + `"}`
		stack := stacktest.Private(t, devstack.Options{
			HomeFiles: map[string]string{"conf/tools.yml": "accessKey: administrator\nsecretKey: \"" + accessSecret + "\"\n"},
			BrokerConfig: stacktest.Patient(map[string]string{
				"authenticationEnabled": "true", "authorizationEnabled": "true",
				"authenticationProvider":               "org.apache.rocketmq.auth.authentication.provider.DefaultAuthenticationProvider",
				"authenticationMetadataProvider":       "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider",
				"authorizationProvider":                "org.apache.rocketmq.auth.authorization.provider.DefaultAuthorizationProvider",
				"authorizationMetadataProvider":        "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider",
				"initAuthenticationUser":               `{"username":"administrator","password":"` + accessSecret + `"}`,
				"innerClientAuthenticationCredentials": inner,
			}),
		})
		admin := func(args ...string) {
			t.Helper()
			if out, err := stack.MQAdmin(t.Context(), append(args, "-c", "DefaultCluster")...); err != nil || !strings.Contains(out, "success") {
				t.Fatalf("mqadmin %v: %v\n%s", args, err, out)
			}
		}
		for _, user := range []string{"permitted", "hindered"} {
			admin("createUser", "-u", user, "-p", accessSecret, "-t", "Normal")
			admin("createAcl", "-s", "User:"+user, "-r", "Topic:"+accessTopic, "-a", "Pub,Sub,Get", "-d", "Allow")
			admin("createAcl", "-s", "User:"+user, "-r", "Topic:"+halfTopic, "-a", "Sub,Get", "-d", "Allow")
		}
		admin("createAcl", "-s", "User:permitted", "-r", "Group:"+recoveryGroup, "-a", "Sub", "-d", "Allow")
		c := accessControlled(t, stack)
		admin("updateUser", "-u", "permitted", "-p", "changed-"+accessSecret)
		await.Success(t, 30*time.Second, func() error { return wantSignatureRefused(c) })
	})
}

// accessControlled returns a client whose user has all documented rights.
func accessControlled(t *testing.T, stack *devstack.Stack) *Client {
	t.Helper()
	admin, err := remoting.New(remoting.Config{Nameservers: stack.Nameservers(), Group: "admin", AccessKey: "administrator", SecretKey: accessSecret})
	if err != nil {
		t.Fatal(err)
	}
	if err := admin.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer admin.Close(context.Background())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := admin.Admin().CreateTopic(ctx, accessTopic, 1); err != nil {
		t.Fatal(err)
	}
	c := signedClient(t, stack, "permitted", accessSecret)
	if checks := c.rightsChecks(); len(checks) > 0 {
		t.Errorf("with all rights: got %q", checks[0].Detail)
	}
	m := txn.Message{UniqKey: c.NewUniqKey(), Topic: accessTopic, Body: []byte("{}"), Queue: txn.Queue{Broker: devstack.BrokerName(0)}}
	var half txn.Half
	await.Success(t, 20*time.Second, func() (err error) { half, err = c.SendHalf(t.Context(), m); return err })
	if err := c.End(t.Context(), half, txn.DecisionCommit, time.Time{}); err != nil {
		t.Fatal(err)
	}
	await.Success(t, 20*time.Second, func() error {
		n, err := c.Visible(t.Context(), m, half.CommitLogOffset, time.Now().Add(-time.Hour), true)
		if err == nil && n != 1 {
			err = fmt.Errorf("the index knows %d copies, want 1", n)
		}
		return err
	})
	hindered := signedClient(t, stack, "hindered", accessSecret)
	if checks := hindered.rightsChecks(); len(checks) != 1 || !checks[0].Degrades || !strings.HasSuffix(checks[0].Detail, "lacks Sub on Group:"+recoveryGroup) {
		t.Errorf("without the right to read as the group: got %+v", checks)
	}
	stranger := signedClient(t, stack, "permitted", "another secret")
	if err := wantSignatureRefused(stranger); err != nil {
		t.Errorf("with a wrong secret: %v", err)
	}
	if _, err := stranger.SendHalf(t.Context(), m); !txn.IsUnsent(err) || txn.WordsOf(err) != textSignature {
		t.Errorf("half message with a wrong secret: got %v", err)
	}
	return c
}

func signedClient(t *testing.T, stack *devstack.Stack, user, secret string) *Client {
	t.Helper()
	c, err := New(Config{
		Nameservers: stack.Nameservers(), Group: "access", AccessKey: user, SecretKey: secret,
		Timing: txn.DefaultTiming(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(t.Context(), []string{accessTopic}, func(context.Context, txn.Message, txn.Half) {}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func wantSignatureRefused(c *Client) error {
	for _, check := range c.Check(context.Background(), nil) {
		if check.Name == "broker:"+devstack.BrokerName(0) && txn.WordsOf(check.Err) == textSignature {
			return nil
		}
	}
	return errors.New("no check says that the broker refuses the signature")
}

//go:build full || long

package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const accessTopic = "access"

// accessUsers returns a user with the documented rights, and one that lacks the
// last of them.
func accessUsers() map[string][]stacktest.Right {
	rights := stacktest.SmallestRights(accessTopic)
	return map[string][]stacktest.Right{
		"permitted": append([]stacktest.Right{{Action: "Get", Resource: "Group:shown"}}, rights...),
		"hindered":  rights[:len(rights)-1],
	}
}

// TestAccessControl: with the documented rights, the client can send a message
// and find it again, also by the index. Check names missing rights and a wrong
// secret.
func TestAccessControl(t *testing.T) {
	t.Parallel()

	stack := stacktest.Guarded(t, devstack.Options{}, accessUsers())
	c := testAccessControlled(t, stack, true)

	stacktest.Administer(t, stack, "updateUser", "-u", "permitted", "-p", "changed-"+stacktest.Secret)
	await.Success(t, 30*time.Second, func() error { return wantSignatureRefused(c) })
}

// testAccessControlled tests clients with all documented rights, with one right
// missing, and with a wrong secret. It returns the client with all rights.
// guardsOffsets is false for access control 1.0, which shows the offsets of all
// groups.
func testAccessControlled(t *testing.T, stack *devstack.Stack, guardsOffsets bool) *Client {
	t.Helper()
	admin, err := remoting.New(remoting.Config{
		Nameservers:  stack.Nameservers(),
		Group:        "admin",
		AccessKey:    stacktest.Administrator,
		SecretKey:    stacktest.Secret,
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
	})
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

	c := signedClient(t, stack, "permitted", stacktest.Secret)
	if checks := c.rightsChecks(); len(checks) > 0 {
		t.Errorf("with all rights: got %q", checks[0].Detail)
	}

	m := txn.Message{
		UniqKey: c.NewUniqKey(),
		Topic:   accessTopic,
		Body:    []byte("{}"),
		Queue:   txn.Queue{Broker: devstack.BrokerName(0)},
	}
	var half txn.Half
	await.Success(t, 20*time.Second, func() (err error) {
		half, err = c.SendHalf(t.Context(), m)
		return err
	})
	if err := c.End(t.Context(), half, txn.DecisionCommit, time.Time{}); err != nil {
		t.Fatal(err)
	}

	await.Success(t, 20*time.Second, func() error {
		n, err := c.Visible(t.Context(), m, half.CommitLogOffset, time.Now().Add(-time.Hour), true)
		if err == nil && n.Whole != 1 {
			err = fmt.Errorf("the index knows %d copies, want 1", n.Whole)
		}
		return err
	})

	wantGroupsShown(t, admin, c, m, guardsOffsets)
	wantMovesGuarded(t, c, m, guardsOffsets)

	restricted := signedClient(t, stack, "hindered", stacktest.Secret)
	checks := restricted.rightsChecks()
	if len(checks) != 1 || !checks[0].Degrades ||
		!strings.HasSuffix(checks[0].Detail, "lacks Sub on Group:"+recoveryGroup) {
		t.Errorf("without the right to read as the group: got %+v", checks)
	}

	wrongSecret := signedClient(t, stack, "permitted", "another secret")
	if err := wantSignatureRefused(wrongSecret); err != nil {
		t.Errorf("with a wrong secret: %v", err)
	}
	if _, err := wrongSecret.SendHalf(t.Context(), m); !txn.IsUnsent(err) || txn.DetailOf(err) != textSignature {
		t.Errorf("half message with a wrong secret: got %v", err)
	}

	return c
}

// wantGroupsShown lets two groups read the message. The client has the
// documented right on only one of them.
func wantGroupsShown(t *testing.T, admin *remoting.Client, c *Client, m txn.Message, guarded bool) {
	t.Helper()
	for _, group := range []string{"hidden", "shown"} {
		if err := admin.Admin().SetConsumerOffset(t.Context(), m.Queue.Broker, group, m.Topic, 0, 1); err != nil {
			t.Fatal(err)
		}
	}

	detail := ""
	if guarded {
		detail = "the service's user lacks the right to read the offsets of all groups at broker " + m.Queue.Broker
	}

	got := c.Consumption(t.Context(), m.Topic, m.Queue, m.UniqKey)
	offsetsShown := len(got.Groups) == 2 && (got.Groups[0].Offset == nil) == guarded && got.Groups[1].Offset != nil
	if got.Detail != detail || got.Offset == nil || !offsetsShown {
		t.Errorf("the consumers of the message: got %+v, want two groups and the detail %q", got, detail)
	}

	if got, err := c.TopicGroups(t.Context(), m.Topic, m.Queue.Broker); err != nil || got != (txn.TopicGroups{Exist: true}) {
		t.Errorf("the groups of the topic: got %+v (%v), want groups that are not ahead", got, err)
	}

	lags := c.Lags(t.Context(), m.Topic, []txn.Queue{m.Queue})
	lagsShown := len(lags.Groups) == 2 &&
		(len(lags.Groups[0].Queues) == 0) == guarded && len(lags.Groups[1].Queues) == 1
	if lags.Detail != detail || !lagsShown {
		t.Errorf("the lags: got %+v, want two groups and the detail %q", lags, detail)
	}
}

// wantMovesGuarded moves a group on which the client has no right. Each refusal
// has to name a right of the broker's version of access control.
func wantMovesGuarded(t *testing.T, c *Client, m txn.Message, guarded bool) {
	t.Helper()
	const lacks = "the service's user lacks the right %s on the group or the topic"

	wantStore, wantReset := fmt.Sprintf(lacks, "SUB"), ""
	if guarded {
		wantStore, wantReset = fmt.Sprintf(lacks, "Update"), fmt.Sprintf(lacks, "Update")
	}
	if !c.resetsOnServer(m.Queue.Broker) {
		wantReset = "brokers before RocketMQ 5.1 cannot reset the offset of one queue"
	}

	truncation := &txn.Truncation{Topic: m.Topic, Queue: m.Queue, Time: time.Now()}
	if _, err := c.HasHiddenConsumer(t.Context(), truncation, "hidden"); err != nil {
		t.Errorf("asking for hidden consumers: got %v, want no error that would stop a repair", err)
	}
	if got, err := c.StoreOffset(t.Context(), truncation, "hidden", 0); err != nil || got != wantStore {
		t.Errorf("storing an offset: got the refusal %q (%v), want %q", got, err, wantStore)
	}
	if got, err := c.Rewind(t.Context(), truncation, "hidden", 0); err != nil || got != wantReset {
		t.Errorf("a reset: got the refusal %q (%v), want %q", got, err, wantReset)
	}
}

func signedClient(t *testing.T, stack *devstack.Stack, user, secret string) *Client {
	t.Helper()
	c, err := New(Config{
		Nameservers: stack.Nameservers(),
		Group:       "access",
		AccessKey:   user,
		SecretKey:   secret,
		Timing:      patient.Timing(),
		Logger:      slog.New(slog.DiscardHandler),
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
		if check.Name == "broker:"+devstack.BrokerName(0) && txn.DetailOf(check.Err) == textSignature {
			return nil
		}
	}
	return errors.New("no check says that the broker refuses the signature")
}

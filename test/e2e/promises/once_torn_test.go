//go:build full || long

package promises

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOnceWhenMessageIsTorn: the broker dies between the body and the properties of a
// message that it makes visible. With checksums over whole messages, it drops
// that message and keeps the earlier one. Consumers then see both once.
func TestOnceWhenMessageIsTorn(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{})
	s := e.Start().Ready()

	s.MustPost("/v1/orders", servicetest.Order("whole", "k"), http.StatusCreated)
	e.CheckOrders(servicetest.RecoverLimit)
	s.Stop()

	dying := e.Start("TXSVC_FAILPOINT=end-answered@1").Ready() // so the row does not say that the message is visible
	e2e.PostOrders(dying, "torn-", 1)
	dying.AwaitDeath()

	var copies []remoting.Message
	await.Success(t, servicetest.RecoverLimit, func() error {
		copies = e.Visible()["torn-0"]
		if len(copies) != 1 {
			return fmt.Errorf("the message is visible %d times, want 1", len(copies))
		}
		return nil
	})

	stack.Broker(0).Kill()
	tear(t, filepath.Join(stack.Dir(), "rocketmq", devstack.BrokerName(0), "store"), copies[0], "")
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	e.Start().Ready()
	if got := e.CheckOrders(time.Minute); got != 2 {
		t.Errorf("%d transactions are committed, want 2", got)
	}
}

// TestNothingLostWhenMessageIsTorn: a broker without checksums keeps a copy that
// has its id, and lacks its last properties. The service sends a whole copy,
// whether or not the row says that the message is delivered.
func TestNothingLostWhenMessageIsTorn(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{
		"enabledAppendPropCRC": "false", "forceVerifyPropCRC": "false",
	}})

	s := e.Start().Ready()
	s.MustPost("/v1/orders", servicetest.Order("delivered", "k"), http.StatusCreated)
	e.CheckOrders(servicetest.RecoverLimit)
	s.Stop()

	dying := e.Start("TXSVC_FAILPOINT=end-answered@1").Ready()
	e2e.PostOrders(dying, "unconfirmed-", 1)
	dying.AwaitDeath()

	originals := []remoting.Message{e.AwaitOneMessage("delivered"), e.AwaitOneMessage("unconfirmed-0")}
	stack.Broker(0).Kill()
	for _, m := range originals {
		tear(t, filepath.Join(stack.Dir(), "rocketmq", devstack.BrokerName(0), "store"), m, "TAGS")
	}
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	s = e.Start().Ready()
	await.Success(t, time.Minute, func() error {
		byID, err := e2e.MessagesByID(e)
		if err != nil {
			return err
		}

		for _, original := range originals {
			var tags []string
			for _, m := range byID[original.UniqKey()] {
				tags = append(tags, m.Properties.Get("TAGS"))
			}
			if want := []string{"", original.Properties.Get("TAGS")}; !slices.Equal(tags, want) {
				return fmt.Errorf("%s: got copies with the tags %q, want %q", original.Properties.Get("TX_ID"), tags, want)
			}
		}
		return nil
	})
	s.AwaitMetric("txsvc_duplicates_suspected_total", 1)
}

// tear leaves the store as if the broker had died before it wrote the
// properties of m, from the named one on; "" names the first. It removes the
// files that the broker derives from its log, because they would not know m yet.
func tear(t *testing.T, store string, m remoting.Message, from string) {
	t.Helper()
	path := filepath.Join(store, "commitlog", "00000000000000000000")
	log, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	_, rest, found := bytes.Cut(log[m.CommitLogOffset:], []byte(m.Topic))
	if !found {
		t.Fatalf("no message of %s is at %d", m.Topic, m.CommitLogOffset)
	}
	properties := rest[2:][:binary.BigEndian.Uint16(rest)]
	kept, _, found := bytes.Cut(properties, []byte(from))
	if !found {
		t.Fatalf("the message at %d has no property %s", m.CommitLogOffset, from)
	}
	clear(properties[len(kept):])
	if err := os.WriteFile(path, log, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, derived := range []string{"consumequeue", "index", "checkpoint"} {
		if err := os.RemoveAll(filepath.Join(store, derived)); err != nil {
			t.Fatal(err)
		}
	}
}

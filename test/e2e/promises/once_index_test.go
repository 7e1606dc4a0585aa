//go:build full || long

package promises

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// startDying starts a replica that dies when messages of this kind are visible,
// but before their rows say so.
func startDying(e *servicetest.Env, kind string) *servicetest.Service {
	e.T.Helper()
	failpoints := map[string]string{"half": "end-answered@10", "outbox": "relay-answered@1"}
	return e.Start("TXSVC_FAILPOINT=" + failpoints[kind]).Ready()
}

// leaveUnmarked posts transactions until a replica from startDying dies. That
// leaves visible messages whose rows are pending.
func leaveUnmarked(s *servicetest.Service, kind string) {
	s.T.Helper()
	var wg sync.WaitGroup
	var posted atomic.Int64
	for range 10 {
		wg.Go(func() {
			// A broker does not describe its run in its first second. Until it
			// does, ordered requests leave their half messages to a worker, and
			// miss the failpoint.
			_ = await.Poll(servicetest.ReadyTimeout, func() error {
				n := posted.Add(1)
				_, err := s.Post("/v1/transactions", e2e.CountedRequest(kind, fmt.Sprint("tx-", n), fmt.Sprint("key-", n)))
				if err == nil && kind == "half" {
					return errors.New("the request was answered")
				}
				return nil
			})
		})
	}
	wg.Wait()
	s.AwaitDeath()
}

// TestOnceWhenIndexFallsBehind: messages are visible, but no row says so, and the
// broker's index is behind by more than a lease. The service must not make them
// visible again.
func TestOnceWhenIndexFallsBehind(t *testing.T) {
	t.Parallel()
	half, stack := servicetest.NewLentEnv(t, devstack.Options{})
	envs := withOutbox(half)

	dying := make(map[string]*servicetest.Service)
	for kind, e := range envs {
		dying[kind] = startDying(e, kind)
	}

	resume, err := rig.PauseThread(stack.Broker(0), rig.IndexThread)
	if err != nil {
		t.Fatal(err)
	}
	resume = sync.OnceFunc(resume)
	defer resume()

	for kind, e := range envs {
		leaveUnmarked(dying[kind], kind)
		e.Start().Ready()
	}

	time.Sleep(20 * time.Second) // the index stays paused for longer than a lease and all other waits of the service
	resume()
	settleEach(envs)
}

// withOutbox returns this environment for half messages, and another one on the
// same brokers for the outbox.
func withOutbox(e *servicetest.Env) map[string]*servicetest.Env {
	return map[string]*servicetest.Env{
		"half":   e2e.WithCountedKinds(e),
		"outbox": e2e.WithCountedKinds(servicetest.NewEnvOn(e.T, stacktest.NewMigrated(e.T), e.Nameservers)),
	}
}

func settleEach(envs map[string]*servicetest.Env) {
	for kind, e := range envs {
		if got := e.CheckInOrder(servicetest.RecoverLimit); got == 0 {
			e.T.Errorf("%s: nothing was committed", kind)
		}
	}
}

// TestOnceWhenIndexIsLost: messages are visible, but no row says so, and the broker's
// index has lost them. The broker was killed, and rebuilt its index only from a
// later point in the commit log. The service must not make the messages visible
// again.
func TestOnceWhenIndexIsLost(t *testing.T) {
	t.Parallel()
	half, stack := servicetest.NewPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{
		"mappedFileSizeCommitLog": "1048576", "flushConsumeQueueThoroughInterval": "1000",
	}})
	envs := withOutbox(half)

	for kind, e := range envs {
		leaveUnmarked(startDying(e, kind), kind)
	}

	loseIndex(half, stack, envs["outbox"])
	for _, e := range envs {
		e.Start().Ready()
	}
	settleEach(envs)
}

// loseIndex kills and starts the broker until its index no longer knows the
// messages of both environments.
func loseIndex(e *servicetest.Env, stack *devstack.Stack, other *servicetest.Env) {
	e.T.Helper()
	if err := e.MQ.Admin().CreateTopic(e.T.Context(), e.Topic+"-other", 1); err != nil {
		e.T.Fatal(err)
	}

	await.Success(e.T, 2*time.Minute, func() error {
		// More than two files of the commit log, because recovery begins some
		// seconds before the last checkpoint.
		for range 40 {
			_, err := e.MQ.Sender().Send(e.T.Context(), "broker-a", &remoting.SendRequest{
				Topic: e.Topic + "-other",
				Body:  make([]byte, 60_000),
			})
			if err != nil {
				return err
			}
		}

		time.Sleep(6 * time.Second) // a checkpoint may be this far behind
		stack.Broker(0).Kill()
		if err := stack.Broker(0).Start(e.T.Context()); err != nil {
			return err
		}
		return errors.Join(checkIndexForgot(e), checkIndexForgot(other))
	})
}

// checkIndexForgot returns an error unless messages are visible, and the index knows
// none of them.
func checkIndexForgot(e *servicetest.Env) error {
	visible := e.Visible()
	if len(visible) == 0 {
		return errors.New("nothing is visible")
	}
	for id, copies := range visible {
		known, err := e.MQ.Reader().QueryByUniqKey(e.T.Context(), "broker-a", e.Topic, copies[0].UniqKey(), time.Time{},
			time.Time{})
		if err != nil || len(known) > 0 {
			return fmt.Errorf("the index knows %s (%v)", id, err)
		}
	}
	return nil
}

package e2e

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// startDying starts a replica that dies when messages of this kind are visible, but before their rows say so.
func (e *env) startDying(kind string) *service {
	e.t.Helper()
	return e.start("TXSVC_FAILPOINT=" + map[string]string{"half": "end-answered@10", "outbox": "relay-answered@1"}[kind]).ready()
}

// leaveUnmarked posts transactions until a replica from startDying dies. That leaves visible messages whose rows are pending.
func (s *service) leaveUnmarked(kind string) {
	s.t.Helper()
	var wg sync.WaitGroup
	var posted atomic.Int64
	for range 10 {
		wg.Go(func() {
			// A broker does not describe its run in its first second. Until it does, ordered requests leave their half messages to a
			// worker, and miss the failpoint.
			_ = await.Poll(readyTimeout, func() error {
				n := posted.Add(1)
				if _, err := s.post("/v1/transactions", numbered(kind, fmt.Sprint("tx-", n), fmt.Sprint("key-", n))); err == nil && kind == "half" {
					return errors.New("the request was answered")
				}
				return nil
			})
		})
	}
	wg.Wait()
	s.awaitDeath()
}

// TestIndexFallsBehind: messages are visible, but no row says so, and the broker's index is behind by more than a lease. The
// service must not make them visible again.
func TestIndexFallsBehind(t *testing.T) {
	t.Parallel()
	half, stack := newLentEnv(t, devstack.Options{})
	envs, dying := half.withOutbox(), make(map[string]*service)
	for kind, e := range envs {
		dying[kind] = e.startDying(kind)
	}
	resume, err := rig.PauseThread(stack.Broker(0), rig.IndexThread)
	if err != nil {
		t.Fatal(err)
	}
	resume = sync.OnceFunc(resume)
	defer resume()
	for kind, e := range envs {
		dying[kind].leaveUnmarked(kind)
		e.start().ready()
	}
	time.Sleep(20 * time.Second) // the index stays paused for longer than a lease and all other waits of the service
	resume()
	settleEach(envs)
}

// withOutbox returns this environment for half messages, and another one on the same brokers for the outbox.
func (e *env) withOutbox() map[string]*env {
	return map[string]*env{"half": e.counted(), "outbox": newEnvOn(e.t, stacktest.NewMigrated(e.t), e.nameservers).counted()}
}

func settleEach(envs map[string]*env) {
	for kind, e := range envs {
		if got := e.settleInOrder(recoverLimit); got == 0 {
			e.t.Errorf("%s: nothing was committed", kind)
		}
	}
}

// TestIndexIsLost: messages are visible, but no row says so, and the broker's index has lost them. The broker was killed, and
// rebuilt its index only from a later point in the commit log. The service must not make the messages visible again.
func TestIndexIsLost(t *testing.T) {
	t.Parallel()
	half, stack := newPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{
		"mappedFileSizeCommitLog": "1048576", "flushConsumeQueueThoroughInterval": "1000",
	}})
	envs := half.withOutbox()
	for kind, e := range envs {
		e.startDying(kind).leaveUnmarked(kind)
	}
	half.loseIndex(stack, envs["outbox"])
	for _, e := range envs {
		e.start().ready()
	}
	settleEach(envs)
}

// loseIndex kills and starts the broker until its index no longer knows the messages of both environments.
func (e *env) loseIndex(stack *devstack.Stack, other *env) {
	e.t.Helper()
	if err := e.mq.Admin().CreateTopic(e.t.Context(), e.topic+"-other", 1); err != nil {
		e.t.Fatal(err)
	}
	await.Success(e.t, 2*time.Minute, func() error {
		for range 40 { // more than two files of the commit log, because recovery begins some seconds before the last checkpoint
			_, err := e.mq.Sender().Send(e.t.Context(), "broker-a", &remoting.SendRequest{Topic: e.topic + "-other", Body: make([]byte, 60_000)})
			if err != nil {
				return err
			}
		}
		time.Sleep(6 * time.Second) // a checkpoint may be this far behind
		stack.Broker(0).Kill()
		if err := stack.Broker(0).Start(e.t.Context()); err != nil {
			return err
		}
		return errors.Join(e.forgotten(), other.forgotten())
	})
}

// forgotten returns an error unless messages are visible, and the index knows none of them.
func (e *env) forgotten() error {
	visible := e.visible()
	if len(visible) == 0 {
		return errors.New("nothing is visible")
	}
	for id, copies := range visible {
		known, err := e.mq.Reader().QueryByUniqKey(e.t.Context(), "broker-a", e.topic, copies[0].UniqKey(), time.Time{}, time.Time{})
		if err != nil || len(known) > 0 {
			return fmt.Errorf("the index knows %s (%v)", id, err)
		}
	}
	return nil
}

//go:build long

package faults

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// The tests of this file make RocketMQ damage its own store. The damage differs
// from run to run, so they are not among the faults.

const storeTopic = "faults-store"

// A broker whose disk has no byte left loses messages that it has confirmed.
// The test needs root.
func TestLastByteOfTheDisk(t *testing.T) {
	s := newStoreTest(t, true)
	s.serve(devstack.BrokerName(0))
	s.publishFor(3 * time.Second)
	s.awaitDelivered()

	used, _, err := s.disk.usage()
	s.must(err)
	s.must(s.disk.resize(t.Context(), used+64<<10))
	s.publishFor(10 * time.Second)

	s.must(s.disk.resize(t.Context(), diskSize))
	s.publishFor(3 * time.Second)
	s.stack.Broker(0).Kill()
	s.must(s.startBroker(0))

	s.assertRepaired()
}

// A DLedger leader that is killed and returns with its store leaves its last
// confirmed messages out of its queues. When it leads again, the service resends
// them by itself.
func TestLeaderReturnsWithItsStore(t *testing.T) {
	s := newGroupTest(t, map[string]string{"preferredLeaderId": "n0"})
	leader := s.group.Member(0)
	s.awaitLeader(0)

	s.publishFor(3 * time.Second)
	s.awaitDelivered()

	// RocketMQ's recovery cuts the queues too short, and refills them only from
	// DLedger's checkpoint on. So a current checkpoint makes the damage certain.
	delivered := time.Now()
	await.True(t, settleTimeout, "the leader writes a checkpoint", func() bool {
		file, err := os.Stat(filepath.Join(leader.Spec().Dir, "store", "dledger-n0", "checkpoint"))
		return err == nil && file.ModTime().After(delivered)
	})

	leader.Kill()
	s.must(rig.Start(leader))
	s.awaitLeader(0)

	s.assertRepaired()
}

// Under load, the gaps in a returned leader's queues can be older than the
// service looks by itself. reconcile finds and repairs them.
func TestLeadersReturnUnderLoad(t *testing.T) {
	s := newGroupTest(t, nil)

	for range s.group.Members() + 1 {
		leader, err := s.leader(t.Context())
		s.must(err)

		s.publishFor(3 * time.Second)
		s.group.Member(leader).Kill()
		s.publishFor(3 * time.Second)

		s.must(rig.Start(s.group.Member(leader)))
		s.awaitDelivered()
	}

	// Members whose queues are whole have each resent message twice.
	before := s.count()
	if resent := s.resent(); before.Doubled > resent {
		t.Errorf("got %+v, want copies only of the %d resent messages", before, resent)
	}
	if code := s.reconcile(); code != min(before.Lost+before.Doubled, 1) {
		t.Errorf("reconcile: the exit code %d contradicts the queues: %+v", code, before)
	}

	s.reconcile("--repair", "--reason", "a damaged store")
	if got := s.count(); got.Lost != 0 || got.Ghost != 0 || got.Doubled > before.Doubled {
		t.Errorf("got %+v, want nothing lost, no ghosts, and no more copies", got)
	}
}

// storeTest has a stack and one replica, without links.
type storeTest struct {
	*world
	t       *testing.T
	service *replica
}

func newStoreTest(t *testing.T, smallDisk bool) *storeTest {
	dir, err := os.MkdirTemp("", "txsvc-faults-")
	s := &storeTest{world: &world{dir: dir, log: slog.New(slog.NewTextHandler(logTo{t}, nil))}, t: t}
	s.must(err)
	t.Cleanup(func() {
		s.close()
		if t.Failed() {
			t.Logf("logs: %s", dir)
		} else {
			_ = os.RemoveAll(dir)
		}
	})

	ctx := t.Context()
	stack := filepath.Join(dir, "stack")
	if smallDisk {
		s.disk, err = mountSmallDisk(ctx, filepath.Join(stack, "rocketmq", devstack.BrokerName(0), "store"))
		s.must(err)
		s.atClose(s.disk.unmount)
	}

	s.stack, err = devstack.Start(ctx, devstack.Options{
		Dir: stack, RocketMQVersion: rig.BaselineVersion,
		JavaOptions: []string{"-XX:TieredStopAtLevel=1"}, ClassArchive: true,
	})
	s.must(err)
	s.atClose(s.stack.Kill)

	s.must(migrations.Up(ctx, s.stack.DatabaseURL(), migrations.Core))
	s.db, err = s.openPool(ctx, s.stack.DatabaseURL(), "")
	s.must(err)
	return s
}

// newGroupTest returns a running service whose only broker is a DLedger group.
func newGroupTest(t *testing.T, config map[string]string) *storeTest {
	s := newStoreTest(t, false)

	var err error
	s.group, err = rig.StartGroup(t.Context(), s.stack, groupName, config)
	s.must(err)

	s.serve(groupName)
	s.must(retry(t.Context(), rig.RestartTimeout, func() error { return s.group.HaveTopics(storeTopic) }))

	return s
}

func (s *storeTest) awaitLeader(member int) {
	await.True(s.t, settleTimeout, "the preferred member leads", func() bool {
		leader, err := s.group.Leader(s.t.Context())
		return err == nil && leader == member
	})
}

func (s *storeTest) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// serve creates the topic on one broker, and starts the service.
func (s *storeTest) serve(broker string) {
	ctx := s.t.Context()
	config := filepath.Join(s.dir, "topics.yaml")
	if broker != devstack.BrokerName(0) {
		s.must(s.stack.Broker(0).Stop(ctx))
	}

	var err error
	s.mq, err = s.connect(ctx, rig.ReaderGroup)
	s.must(err)
	s.atClose(func() { _ = s.mq.Close(context.Background()) })
	s.must(retry(ctx, settleTimeout, func() error { return s.mq.Admin().CreateTopic(ctx, storeTopic, queueCount) }))
	s.must(os.WriteFile(config, []byte("topics: {"+storeTopic+": {}}\n"), 0o600))

	s.service = &replica{name: "service", log: filepath.Join(s.dir, "service.log")}
	s.service.binary, err = build(ctx, Options{Dir: s.dir}, "cmd/txsvc")
	s.must(err)
	s.service.listen, err = rig.FreeAddress()
	s.must(err)
	s.service.env = []string{
		"TXSVC_LISTEN=" + s.service.listen,
		"TXSVC_DATABASE_URL=" + s.stack.DatabaseURL(),
		"TXSVC_NAMESERVERS=" + s.stack.Nameservers()[0],
		"TXSVC_CONFIG=" + config,
	}

	s.atClose(s.service.kill)
	s.must(s.service.start(ctx))
	s.must(retry(ctx, settleTimeout, func() error { return s.service.probe(ctx, "/readyz") }))
}

// publishFor publishes about 400 messages a second.
func (s *storeTest) publishFor(d time.Duration) {
	ctx := s.t.Context()
	for until := time.Now().Add(d); time.Now().Before(until); pause.For(ctx, 10*time.Millisecond) {
		s.must(s.exec(ctx, `SELECT txsvc.publish('`+storeTopic+
			`', 'key-' || random(), repeat('x', 200)) FROM generate_series(1, 4)`))
	}
}

// awaitDelivered waits until no message is pending, and no repair runs.
func (s *storeTest) awaitDelivered() {
	ctx := s.t.Context()
	s.must(retry(ctx, settleTimeout, func() error {
		var busy bool
		err := s.db.QueryRow(ctx, `SELECT EXISTS (SELECT FROM txsvc.published)
			OR EXISTS (SELECT FROM txsvc.current WHERE delivery = 'pending')
			OR EXISTS (SELECT FROM txsvc.brokers WHERE comparing)`).Scan(&busy)
		if err == nil && busy {
			err = errors.New("messages are pending, or a repair runs")
		}
		return err
	}))
}

// count compares the queues with the rows.
func (s *storeTest) count() Sweep {
	s.awaitDelivered()
	c, err := s.compare(s.t.Context(), sqlLedger(Publish, storeTopic, s.db, publishedEntries), excuses{})
	s.must(err)
	return c.Sweep
}

// reconcile runs the command, and returns its exit code.
func (s *storeTest) reconcile(args ...string) int {
	cmd := exec.CommandContext(s.t.Context(), s.service.binary,
		append([]string{"reconcile", "--since", "1h"}, args...)...)
	cmd.Env = append(os.Environ(), "TXSVC_URL="+s.service.url())
	out, err := cmd.CombinedOutput()
	s.t.Logf("reconcile %q: %v\n%s", args, err, out[max(0, len(out)-1000):])
	return cmd.ProcessState.ExitCode()
}

// resent returns the number of lost messages that the service has repaired by
// itself.
func (s *storeTest) resent() (n int) {
	const query = `SELECT coalesce(sum(missing), 0) FROM txsvc.losses WHERE state IN ('repairing', 'repaired')`
	s.must(s.db.QueryRow(s.t.Context(), query).Scan(&n))
	return n
}

// assertRepaired demands that the broker has lost messages, and that the service
// has put each of them back once, without an operator.
func (s *storeTest) assertRepaired() {
	await.True(s.t, settleTimeout, "the service resends lost messages", func() bool { return s.resent() > 0 })

	repaired := s.count()
	s.t.Logf("the service has resent %d of %d messages", s.resent(), repaired.Committed)
	if repaired.Lost != 0 || repaired.Doubled != 0 || repaired.Ghost != 0 {
		s.t.Errorf("got %+v, want nothing lost or doubled, and no ghosts", repaired)
	}
	if got := s.reconcile(); got != 0 {
		s.t.Errorf("reconcile: got the exit code %d, want 0", got)
	}

	s.reconcile("--repair", "--reason", "a damaged store")
	if got := s.count(); got != repaired {
		s.t.Errorf("reconcile --repair changed the queues from %+v to %+v", repaired, got)
	}
}

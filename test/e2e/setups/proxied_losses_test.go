//go:build full || long

package setups

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// typedInstallation has a database and one topic of its own, behind a shared proxy.
type typedInstallation struct {
	*servicetest.Env
	setting   string
	replicas  []*servicetest.Service
	published int
}

func newTypedInstallation(t *testing.T, stack *devstack.Stack, proxy *rig.Proxy, topicType string) *typedInstallation {
	t.Helper()

	e := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers())
	e.UseDeadlines()
	(&managed{Env: e}).createTopic(e.Topic, topicType)
	e.Nameservers = nil
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {ordered: %t}}\n", e.Topic, topicType == "FIFO"))

	in := &typedInstallation{Env: e, setting: "TXSVC_PROXY=" + proxy.GRPC}
	in.replicas = e.Replicas(2, in.setting)
	e.AwaitTopic()

	return in
}

// publish publishes messages with rising numbers, and waits until all are visible.
func (in *typedInstallation) publish(count int) {
	in.T.Helper()

	in.Exec(fmt.Sprintf(`SELECT txsvc.publish('%s', 'key-' || n %% 10, jsonb_build_object('n', n / 10 + 1))
		FROM generate_series(%d, %d) AS n`, in.Topic, in.published, in.published+count-1))
	in.published += count

	await.True(in.T, checkbackLimit, "all messages are delivered and visible", func() bool {
		return in.Value(`SELECT count(*) FROM txsvc.transactions WHERE delivery = 'delivered'`) == in.published &&
			len(in.Visible()) == in.published
	})
}

// queueEnds returns the offset behind the last message of each queue.
func (in *typedInstallation) queueEnds() map[int32]int64 {
	ends := make(map[int32]int64)
	for _, copies := range in.Visible() {
		for _, m := range copies {
			ends[m.QueueID] = max(ends[m.QueueID], m.QueueOffset+1)
		}
	}
	return ends
}

// awaitResent waits for one announced repair. Afterwards, a group must get each message
// under its first id, even if it has stopped at the old end of each queue.
func (in *typedInstallation) awaitResent(oldEnds map[int32]int64) {
	in.T.Helper()

	await.Success(in.T, checkbackLimit, func() error {
		if _, got := in.replicas[0].Page("/v1/losses"); strings.Count(got, `"state":"repaired"`) != 1 ||
			strings.Count(got, `"state"`) != 1 {
			return fmt.Errorf("got %s, want one repaired loss", got)
		}

		reached := 0
		for id, copies := range in.Visible() {
			isBehindEnd := func(m remoting.Message) bool { return m.QueueOffset >= oldEnds[m.QueueID] && m.UniqKey() == id }
			if slices.ContainsFunc(copies, isBehindEnd) {
				reached++
			}
		}
		if reached != in.published {
			return fmt.Errorf("got %d messages behind the old ends, want %d", reached, in.published)
		}
		return nil
	})

	announced := (&managed{replicas: in.replicas}).metric(`txsvc_messages_lost_total`)
	if announced < 100 || announced > in.published {
		in.T.Errorf("the metric announces %d messages, want 100 to %d", announced, in.published)
	}
}

// TestNothingLostWhenSentThroughProxy: a power cut erases 40 of 100 messages in a topic of each
// type. Each installation finds that out by itself. Later, all replicas of one are
// absent for long.
func TestNothingLostWhenSentThroughProxy(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{RocketMQVersion: rig.BaselineVersion})
	proxy, err := rig.StartProxy(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}

	fifo := newTypedInstallation(t, stack, proxy, "FIFO")
	normal := newTypedInstallation(t, stack, proxy, "NORMAL")
	halves := newTypedInstallation(t, stack, proxy, "TRANSACTION")
	intact := newTypedInstallation(t, stack, proxy, "FIFO")
	losers := []*typedInstallation{fifo, normal, halves}

	intact.publish(100)
	for _, in := range losers {
		in.publish(60)
	}
	cut, err := rig.LogEnd(stack, 0)
	if err != nil {
		t.Fatal(err)
	}

	oldEnds := make(map[*typedInstallation]map[int32]int64)
	for _, in := range losers {
		in.publish(40)
		oldEnds[in] = in.queueEnds()
	}
	await.True(t, servicetest.RecoverLimit, "the database has the last receipts", func() bool {
		return fifo.Value(`SELECT coalesce(sum(high + 1), 0)
			FROM (SELECT max(high) AS high FROM txsvc.receipts GROUP BY log) AS logs`) == 100
	})

	// No process that has seen the FIFO topic's receipts survives the power cut.
	for _, s := range fifo.replicas {
		s.Kill()
	}
	if _, err := rig.CutLog(stack, 0, cut); err != nil {
		t.Fatal(err)
	}
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	fifo.replicas = fifo.Replicas(2, fifo.setting)

	// Only a probe can reveal the loss in the TRANSACTION topic.
	fifo.publish(1)
	normal.publish(10) // one message may land in a short queue
	intact.publish(10)
	for _, in := range losers {
		in.awaitResent(oldEnds[in])
	}
	wantOrderApartFromProof(fifo)

	halves.testAbsence(200)
	intact.testAbsence(0)
}

// wantOrderApartFromProof checks the order of the first copies. The message that has
// revealed the loss is ahead of the erased ones of its key.
func wantOrderApartFromProof(in *typedInstallation) {
	in.T.Helper()

	byKey := make(map[string][]remoting.Message)
	for _, copies := range in.Visible() {
		key := copies[0].Properties.Get(remoting.PropShardingKey)
		byKey[key] = append(byKey[key], copies...)
	}

	for key, list := range byKey {
		slices.SortFunc(list, func(a, b remoting.Message) int { return int(a.QueueOffset - b.QueueOffset) })

		next := 1
		for _, m := range list {
			var n int
			if _, err := fmt.Sscanf(string(m.Body), `{"n": %d}`, &n); err != nil || n > next && n != 11 {
				in.T.Errorf("%s: got %s (%v), want at most number %d", key, m.Body, err, next)
			}
			if n == next {
				next++
			}
		}
	}
}

// testAbsence lets ten minutes pass without a replica. Only half messages can have
// missed a check-back, so other topics get no copies.
func (in *typedInstallation) testAbsence(wantMissing int) {
	in.T.Helper()

	for _, s := range in.replicas {
		s.Stop()
	}
	in.Exec(`UPDATE txsvc.brokers SET seen_at = now() - interval '10 minutes';
		UPDATE txsvc.transactions SET created_at = now() - interval '10 minutes',
			decided_at = now() - interval '10 minutes', delivered_at = now() - interval '10 minutes'`)

	in.replicas = in.Replicas(2, in.setting)
	in.publish(1) // it waits for the resend

	if got := in.Value(`SELECT coalesce(sum(missing), 0) FROM txsvc.losses`); got != wantMissing {
		in.T.Errorf("got %d messages in all losses, want %d", got, wantMissing)
	}
}

//go:build full || long

package ways

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestOrderedWhenPublishedInSQL: messages that are published in SQL and messages of
// ordered kinds become visible in the order of their commits. There are several
// replicas, and one dies while it sends.
func TestOrderedWhenPublishedInSQL(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"", "relay-sent", "relay-answered"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			e := e2e.WithCountedKinds(servicetest.NewEnv(t))
			e.Config = e.WriteConfig(fmt.Sprintf(e2e.CountedKinds+"topics: {%[1]s: {ordered: true}}\n", e.Topic, e2e.CountSQL))
			replicas := e.Replicas(2)
			e.AwaitTopic()
			if point != "" {
				replicas = append(replicas, e.Start("TXSVC_FAILPOINT="+point).Ready())
			}

			var created, published int
			var wg sync.WaitGroup
			wg.Go(func() { created = e2e.Load(t, replicas, []string{"half", "outbox"}, 5, 200) })
			wg.Go(func() { published = e2e.PublishNumbered(e, 4, 100, 5) })
			wg.Wait()

			if point != "" {
				// So far, the other replicas may have sent its messages.
				await.True(t, time.Minute, "the replica dies", func() bool {
					created += e2e.Load(t, replicas[2:], []string{"outbox"}, 5, 10)
					select {
					case <-replicas[2].Done:
						return true
					default:
						return false
					}
				})
			}

			if got := e.CheckInOrder(time.Minute); got < created+published {
				t.Errorf("%d transactions are committed, %d and %d were answered so", got, created, published)
			}
		})
	}
}

// TestVerifyPublish: txsvc verify --publish proves a correct run, also if the
// selector spreads a key over queues. It finds lost and misrouted messages.
func TestVerifyPublish(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	if err := e.MQ.Admin().CreateTopic(t.Context(), e.Topic+"-spread", servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(
		"topics: {%[1]s: {ordered: true}, %[1]s-spread: {selector: {type: round_robin}}}\n", e.Topic))
	e.Start().Ready()
	e.AwaitTopic()

	env := []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_NAMESERVERS=" + strings.Join(e.Nameservers, ",")}
	runVerifyPublish := func() string {
		out, _ := servicetest.Command(t, env,
			"verify", "--publish", "--count=200", "--concurrency=4", "--keys=5", "--linger=0s", "--settle=20s")
		return out
	}

	if out := runVerifyPublish(); !strings.Contains("\n"+out, "\nproved\n") ||
		!strings.Contains(out, "0 lost, 0 doubled, 0 ghosts, 0 in a wrong queue, 0 inversions") {
		t.Errorf("an honest run: got\n%s", out)
	}

	if _, err := e.DB.Exec(t.Context(), `CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN RETURN CASE WHEN NEW.seq % 30 > 0 THEN NEW END; END';
		CREATE TRIGGER lose BEFORE INSERT ON txsvc.published FOR EACH ROW EXECUTE FUNCTION lose();
		CREATE FUNCTION misroute() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.queue_id := 99; RETURN NEW; END';
		CREATE TRIGGER misroute BEFORE INSERT ON txsvc.transactions FOR EACH ROW EXECUTE FUNCTION misroute()`); err != nil {
		t.Fatal(err)
	}

	if out := runVerifyPublish(); !strings.Contains("\n"+out, "\nviolated\n") || !strings.Contains(out, "lost: ") ||
		!strings.Contains(out, "row names broker-a:99") {
		t.Errorf("a run that loses and misroutes messages: got\n%s", out)
	}
}

// TestPublishManyInDoubt: a service died with a large batch of an ordered
// topic, and the broker has restarted since. So each message has to be looked
// for before it is sent. All become visible once, and in order.
func TestPublishManyInDoubt(t *testing.T) {
	t.Parallel()
	const earlier, inDoubt = 500, 4000
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	s := e2e.WithPublishing(e2e.WithCountedKinds(e), true).Start().Ready()
	e.AwaitTopic()

	const publish = `%s; INSERT INTO numbers SELECT txsvc.publish('%s', '%s' || n %% 40, 'x'), n
		FROM generate_series(1, %d) AS n`
	e.Exec(fmt.Sprintf(publish, servicetest.CreateNumbers, e.Topic, "earlier-", earlier))
	await.True(t, servicetest.RecoverLimit, "the earlier messages are visible", func() bool {
		return len(e.Visible()) == earlier
	})
	s.Stop()

	e.Exec(fmt.Sprintf(publish, servicetest.CreateNumbers, e.Topic, "key-", inDoubt))
	e.Exec(`UPDATE txsvc.sending SET sender = 'dead', until = now(),
		brokers = '{broker-a}', queues = '{0}', selectors = '{hash}', reasons = '{""}',
		(seqs, routes) = (SELECT array_agg(seq ORDER BY seq), array_agg(1) FROM txsvc.published)`)

	stack.Broker(0).Kill()
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	e.Start().Ready()
	if got := e.CheckInOrder(5 * time.Minute); got != earlier+inDoubt {
		t.Errorf("got %d messages, want %d", got, earlier+inDoubt)
	}
}

// TestPublishKilledAfterArchiving: the service dies after it has archived both
// halves of a batch, while txsvc.sending still names the messages.
func TestPublishKilledAfterArchiving(t *testing.T) { killInBacklog(t, "relay-archived@2", 9100) }

// TestPublishToRemovedQueue: the selector keeps a key in a queue that was
// removed. Many messages of that key do not hold up a later one for another
// queue, and are delivered when their queue is back.
func TestPublishToRemovedQueue(t *testing.T) {
	t.Parallel()
	const waiting = 2100 // more than the relay sends at once
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {ordered: true, selector: {type: hash, on_change: refuse}}}\n",
		e.Topic))
	s := e.Start().Ready()
	e.AwaitTopic()

	publish := func(key string, from, to int) {
		e.Exec(fmt.Sprintf(`%s; INSERT INTO numbers SELECT txsvc.publish('%s', %s, 'x', id => 'm' || n), n
			FROM generate_series(%d, %d) AS n`,
			servicetest.CreateNumbers, e.Topic, key, from, to))
	}

	resize := func(n int) {
		share := remoting.QueueData{Broker: "broker-a", Read: n, Write: n, Perm: remoting.PermRead | remoting.PermWrite}
		if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
			t.Fatal(err)
		}
	}

	const keyOf = `(SELECT min(shard_key) FROM txsvc.transactions WHERE queue_id = %d)`
	publish(`'key-' || n`, 1, 20)
	e.CheckInOrder(time.Minute)

	resize(servicetest.Queues - 1)
	s.AwaitLog("the queues of a topic have changed", 1)
	publish(fmt.Sprintf(keyOf, servicetest.Queues-1), 21, 20+waiting)
	publish(fmt.Sprintf(keyOf, 0), 9999, 9999)
	s.AwaitDelivery("m9999")

	resize(servicetest.Queues)
	if got := e.CheckInOrder(2 * time.Minute); got != 21+waiting {
		t.Errorf("got %d messages, want %d", got, 21+waiting)
	}
}

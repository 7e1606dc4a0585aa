package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// impatient has settings with which a broker sends check-backs after one or two seconds. The default of 15 check-backs would run out
// while a test waits for the lease of a dead process.
var impatient = map[string]string{
	"transactionTimeOut": "1000", "transactionCheckInterval": "1000", "transactionOpBatchInterval": "200", "transactionCheckMax": "90",
}

// impatientStack is the stack that all tests of check-backs share.
var impatientStack = sync.OnceValues(func() (*devstack.Stack, error) {
	s, release, err := stacktest.StartTemporary(context.Background(), devstack.Options{BrokerConfig: impatient})
	if err == nil {
		atEnd(release)
	}
	return s, err
})

// impatientBrokers returns the name servers of impatientStack.
func impatientBrokers(t *testing.T) []string {
	t.Helper()
	s, err := impatientStack()
	if err != nil {
		t.Fatal(err)
	}
	return s.Nameservers()
}

func newImpatientEnv(t *testing.T) *env {
	t.Helper()
	return newEnvOn(t, stacktest.NewMigrated(t), impatientBrokers(t))
}

// slow returns a request whose local transaction waits for a lock on the shard key. The test holds this lock.
func slow(id, shardKey string) string {
	return fmt.Sprintf(`{"kind": "slow", "id": %q, "shard_key": %q, "payload": {}}`, id, shardKey)
}

// hold takes the advisory lock that blocks transactions of the kind "slow" with this shard key, until release is called.
func (e *env) hold(shardKey string) (release func()) {
	e.t.Helper()
	tx, err := e.db.Begin(context.Background())
	if err != nil {
		e.t.Fatal(err)
	}
	if _, err := tx.Exec(context.Background(), `SELECT pg_advisory_xact_lock(hashtext($1))`, shardKey); err != nil {
		e.t.Fatal(err)
	}
	return sync.OnceFunc(func() { _ = tx.Rollback(context.Background()) })
}

// page sends a GET to the service.
func (s *service) page(path string) (status int, text string) {
	s.t.Helper()
	response, err := http.Get(s.url + path)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return response.StatusCode, string(body)
}

// metric returns the sum of all samples whose name and labels begin with prefix.
func (s *service) metric(prefix string) float64 {
	s.t.Helper()
	_, text := s.page("/metrics")
	return sumOf(s.t, text, prefix)
}

// awaitMetric waits until a metric has at least this value, and returns the value. The service may count an event after others
// can see its effect.
func (s *service) awaitMetric(prefix string, least float64) (got float64) {
	s.t.Helper()
	await.Success(s.t, readyTimeout, func() error {
		if got = s.metric(prefix); got < least {
			return fmt.Errorf("%s: got %v, want %v", prefix, got, least)
		}
		return nil
	})
	return got
}

// sumOf returns the sum of all samples in a page of metrics whose name and labels begin with prefix.
func sumOf(t testing.TB, text, prefix string) float64 {
	t.Helper()
	sum := 0.0
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, prefix) {
			var value float64
			if _, err := fmt.Sscan(line[strings.LastIndexByte(strings.TrimSpace(line), ' ')+1:], &value); err != nil {
				t.Fatal(err)
			}
			sum += value
		}
	}
	return sum
}

// TestCheckbackWhileTheLocalTransactionRuns: while a local transaction is paused, the service does not answer "rollback", however
// often the broker asks. The transaction commits when it continues.
func TestCheckbackWhileTheLocalTransactionRuns(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	s := e.start().ready()
	release := e.hold("paused")
	defer release()
	done := make(chan answer, 1)
	go func() {
		a, err := s.post("/v1/transactions", slow("tx-paused", "paused"))
		if err != nil {
			t.Error(err)
		}
		done <- a
	}()
	await.Success(t, 15*time.Second, func() error {
		if got := s.metric(`txsvc_checkbacks_total{answer="unknown"`); got < 2 {
			return fmt.Errorf("%v check-backs were answered unknown", got)
		}
		return nil
	})
	if got := s.metric(`txsvc_checkbacks_total{answer="rollback"`); got != 0 {
		t.Errorf("%v check-backs were answered rollback while the local transaction was running", got)
	}
	release()
	a := <-done
	if a.HTTPStatus != http.StatusCreated || a.State != "committed" {
		t.Fatalf("got %d %s, want a committed transaction", a.HTTPStatus, a.Raw)
	}
	e.settleAfterCheckbacks("tx-paused")
}

// settleAfterCheckbacks is [env.check] for the one transaction with this id, when the broker's scan has passed all half messages of
// the test. The broker stores an open half message again behind the scan, so no further check-back can come then.
func (e *env) settleAfterCheckbacks(id string) {
	e.t.Helper()
	await.Success(e.t, time.Minute, func() error {
		scanned, err := e.mq.Reader().ConsumerOffset(e.t.Context(), "broker-a", "CID_RMQ_SYS_TRANS", "RMQ_SYS_TRANS_HALF_TOPIC", 0)
		if err = errors.Join(err, e.awaitDispatch(e.t.Context(), "broker-a")); err == nil && len(e.halvesSince(scanned)) > 0 {
			err = errors.New("the broker has not passed all half messages")
		}
		return err
	})
	if got := e.check(recoverLimit, scope{rows: `id = '` + id + `'`}); got != 1 {
		e.t.Errorf("got %d committed transactions %s, want 1", got, id)
	}
}

// leaveOrphan has a process die after it has stored the half message of an order.
func (e *env) leaveOrphan(id string) {
	e.t.Helper()
	dying := e.start("TXSVC_FAILPOINT=half-sent@1").ready()
	if a, err := dying.post("/v1/orders", order(id, "k")); err == nil {
		e.t.Fatalf("got an answer from a dead process: %s", a.Raw)
	}
	dying.awaitDeath()
}

// awaitAbandoned waits until a check-back has left the row of an orphaned half message.
func (s *service) awaitAbandoned(id string) {
	s.t.Helper()
	await.Success(s.t, 20*time.Second, func() error {
		a, err := s.get(id)
		if err != nil || a.State != "rolled_back" || !strings.Contains(a.Raw, "abandoned") {
			return fmt.Errorf("the orphan is not given up yet: %s (%v)", a.Raw, err)
		}
		return nil
	})
}

// TestOrphanedHalfMessage: the process dies after it has stored a half message. Then the same id is posted again. The row names
// the second half message, so the check-back about the first is answered "rollback".
func TestOrphanedHalfMessage(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	e.leaveOrphan("order-1")
	s := e.start().ready()
	first := s.mustPost("/v1/orders", order("order-1", "k"), http.StatusCreated)
	await.Success(t, 20*time.Second, func() error {
		if got := s.metric(`txsvc_checkbacks_total{answer="rollback"`); got < 1 {
			return fmt.Errorf("the orphan was not asked about yet")
		}
		return nil
	})
	e.settleAfterCheckbacks("order-1")
	e.committed()
	copies := e.visible()["order-1"]
	if len(copies) != 1 || copies[0].UniqKey() != first.MessageID {
		t.Errorf("got %d visible messages, want the one of the second attempt", len(copies))
	}
}

// TestFenceOutlivesTheProcess: a check-back about an orphaned half message arrives before the id is posted again. It leaves an
// abandoned row, which a new attempt replaces.
func TestFenceOutlivesTheProcess(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	e.leaveOrphan("order-1")
	s := e.start().ready()
	s.awaitAbandoned("order-1")
	if a := s.mustPost("/v1/orders", order("order-1", "k"), http.StatusCreated); a.State != "committed" || a.Replayed {
		t.Errorf("the new attempt: got %s, replayed %t, want committed, false", a.State, a.Replayed)
	}
	e.settleAfterCheckbacks("order-1")
	e.committed()
}

// TestCheckbackOfForeignHalfMessage: the service ignores half messages of another producer in its group.
func TestCheckbackOfForeignHalfMessage(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	s := e.start().ready()
	foreign, err := remoting.New(remoting.Config{Nameservers: e.nameservers, Group: e.group})
	if err != nil {
		t.Fatal(err)
	}
	if err := foreign.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	route, err := foreign.RefreshRoute(t.Context(), e.topic)
	if err != nil {
		t.Fatal(err)
	}
	_, err = foreign.Sender().Send(t.Context(), route.Queues[0].Broker, &remoting.SendRequest{Topic: e.topic, Half: true, Body: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	if err := foreign.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	await.Success(t, 30*time.Second, func() error {
		if got := s.metric(`txsvc_checkbacks_total{answer="foreign"`); got < 2 {
			return fmt.Errorf("asked %v times", got)
		}
		return nil
	})
	if got := e.visible(); len(got) != 0 {
		t.Errorf("got %d visible messages, want none", len(got))
	}
}

// TestTwoServicesInOneGroup: by mistake, another service uses the same group. It has the same kinds and topics, but another
// database. It ignores our half messages and reports them, and our own service decides about them.
func TestTwoServicesInOneGroup(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	other := newEnvOn(t, stacktest.NewMigrated(t), e.nameservers)
	other.group, other.topic, other.config = e.group, e.topic, e.config
	ours, theirs := e.start().ready(), other.start().ready()
	const orphans = 5
	dying := e.start(fmt.Sprintf("TXSVC_FAILPOINT=half-sent@%d", orphans)).ready()
	dying.postOrders("orphan-", orphans)
	dying.awaitDeath()
	await.Success(t, time.Minute, func() error {
		decided, foreign := ours.metric(`txsvc_checkbacks_total{answer="rollback"`), theirs.metric(`txsvc_checkbacks_total{answer="foreign"`)
		if decided < orphans || foreign < 1 {
			return fmt.Errorf("%v of our orphans are rolled back, and %v check-backs left unanswered by the other service", decided, foreign)
		}
		return nil
	})
	release := e.hold("paused")
	defer release()
	done := make(chan answer, 1)
	go func() {
		a, err := ours.post("/v1/transactions", slow("tx-paused", "paused"))
		if err != nil {
			t.Error(err)
		}
		done <- a
	}()
	asked := theirs.metric(`txsvc_checkbacks_total{answer="foreign"`)
	await.Success(t, time.Minute, func() error {
		if got := theirs.metric(`txsvc_checkbacks_total{answer="foreign"`); got == asked {
			return errors.New("the other service was not asked about a local transaction that is running")
		}
		return nil
	})
	theirs.degraded("producer_group", "another service or database")
	release()
	if a := <-done; a.State != "committed" {
		t.Errorf("got %s, want a committed transaction", a.Raw)
	}
	e.settleAfterCheckbacks("tx-paused")
	for answer, want := range map[string]float64{"rollback": 0, "commit": 0} {
		if got := theirs.metric(`txsvc_checkbacks_total{answer="` + answer + `"`); got != want {
			t.Errorf("the other service answered %s to %v check-backs, want %v", answer, got, want)
		}
	}
	var rows int
	if err := other.db.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions`).Scan(&rows); err != nil || rows != 0 {
		t.Errorf("the other service wrote %d rows (%v), want none", rows, err)
	}
	if got := strings.Count(theirs.log.String(), "half messages of another service"); got != 1 {
		t.Errorf("it was told %d times, want once", got)
	}
	if got := ours.metric(`txsvc_checkbacks_total{answer="foreign"`); got != 0 {
		t.Errorf("our service took %v of its own half messages for foreign ones", got)
	}
}

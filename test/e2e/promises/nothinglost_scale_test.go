//go:build long

package promises

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRepairAtScale prints the figures of docs/benchmark.md: the time and
// memory of txsvc reconcile for a million messages, and the time of a repair
// beside ten million rows.
func TestRepairAtScale(t *testing.T) {
	const old, recent, lost = 9_000_000, 1_000_000, 5000
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{})
	r := &repairFixture{cuttableBroker: cuttableBroker{e2e.WithPublishing(e, false), stack}}
	e.Timing = txn.DefaultTiming()

	e.Exec(fmt.Sprintf(`INSERT INTO txsvc.transactions
		(id, kind, state, delivery, shard_key, topic, tag, broker, queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at)
		SELECT lpad(n::text, 9, '0'), 'old', 'committed', 'tracked', 'k', '%s', '',
		'broker-a', n %% 4, 'hash', '', n::text, 0, 0, at, at
		FROM generate_series(1, %d) AS n,
		LATERAL (SELECT now() - interval '30 hours' + n * interval '10 ms' AS at) AS a`, e.Topic, old))

	s := e.Start().Ready()
	publish := func(n int) {
		e.Exec(fmt.Sprintf(`SELECT count(txsvc.publish('%s', 'key-' || n %% 1000, repeat('x', 200)))
			FROM generate_series(1, %d) AS n`, e.Topic, n))
		await.True(t, 10*time.Minute, "all are sent", func() bool {
			time.Sleep(200 * time.Millisecond)
			return e.Value(`SELECT count(*) FROM (SELECT FROM txsvc.published LIMIT 1) AS p`) == 0
		})
	}
	publish(recent)

	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), path, "reconcile", "--since", "1h")
	cmd.Env = append(cmd.Environ(), "TXSVC_DATABASE_URL="+e.DatabaseURL,
		"TXSVC_NAMESERVERS="+strings.Join(e.Nameservers, ","), "TXSVC_CONFIG="+e.Config)

	began := time.Now()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("got %v and %s, want the exit code 0", err, out)
	}
	t.Logf("reconcile took %s and %d MiB: %s",
		time.Since(began).Round(time.Second), cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10, out)

	end := r.logEnd()
	publish(lost)
	r.awaitCompared(func() {
		r.cut(end)
		began = time.Now()
	})
	compared := time.Since(began)
	r.assertLosses(fmt.Sprint("repaired ", lost))
	t.Logf("after the broker answered, the comparison ended in %s, and the repair in %s",
		compared.Round(100*time.Millisecond), time.Since(began).Round(100*time.Millisecond))

	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}
	total := int64(0)
	for id := range 4 {
		n, err := e.MQ.Reader().MaxOffset(t.Context(), "broker-a", e.Topic, id)
		if err != nil {
			t.Fatal(err)
		}
		total += n
	}
	if total != recent+lost {
		t.Errorf("got %d messages, want %d", total, recent+lost)
	}
	s.Stop()
}

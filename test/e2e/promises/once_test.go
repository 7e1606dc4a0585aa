package promises

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var (
	backlogRows     = flag.Int("backlog", 2000, "rows of the backlog in TestOnceWhenReplicasShareBacklog")
	backlogReplicas = flag.Int("relaying", 2, "replicas that deliver it")
)

// TestOnceWhenReplicasShareBacklog: two replicas deliver a large backlog, each
// message once, while new requests arrive. The log has the rates:
//
//	go test -run TestOnceWhenReplicasShareBacklog -v ./test/e2e/promises -backlog 1000000 -relaying 1
func TestOnceWhenReplicasShareBacklog(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	rows := *backlogRows
	replicas := e.Replicas(*backlogReplicas)

	_, err := e.DB.Exec(t.Context(), `INSERT INTO txsvc.transactions
		(id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, body, result,
			created_at, decided_at, lease_until, outbox, ordered, seq)
		SELECT 'row-' || n, 'k', 'committed', 'pending', 'key-' || n % 50, $2, '', 'broker-a', n % 50 % 4, '', '',
			upper(md5(n::text)), -1, -1, '{}', json_build_object('n', n), now(), now(), now(), true,
			n % 50 < 10, CASE WHEN n % 50 < 10 THEN n END
		FROM generate_series(1, $1::int) AS n`, rows, e.Topic)
	if err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	created := 0
	took := time.Duration(0)
	for left := rows; left > 0; {
		// New requests arrive during the delivery; some of their messages are
		// always pending.
		await.Success(t, time.Minute, func() error {
			begin := time.Now()
			before := left
			created += e2e.Load(t, replicas, []string{"unordered"}, 10, 50)
			took += time.Since(begin)

			left = e.Value(`SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND kind = 'k'`)
			if left >= before {
				return fmt.Errorf("%d rows of the backlog are pending", left)
			}
			return nil
		})
	}

	t.Logf("%d rows were drained in %s, %.0f a second, while %d requests were answered, %.0f a second",
		rows, time.Since(start).Round(time.Millisecond),
		float64(rows)/time.Since(start).Seconds(), created, float64(created)/took.Seconds())
	if got := e.CheckInOrder(60 * time.Second); got != rows+created {
		t.Errorf("%d messages are delivered, want %d", got, rows+created)
	}
	for _, s := range replicas {
		if got := s.Metric(`txsvc_deliveries_total{path="relay",result="delivered"`); got == 0 {
			t.Error("one of the replicas delivered nothing")
		}
	}
}

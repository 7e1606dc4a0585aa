package scheduled_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// scheduleInTopics declares n topics, and schedules two due messages in each.
func (e *env) scheduleInTopics(n int) (names []string) {
	e.T.Helper()

	var topics []txn.DeclaredTopic
	for i := range n {
		names = append(names, fmt.Sprint("topic-", i))
		topics = append(topics, txn.DeclaredTopic{Name: names[i], Ordered: i%2 == 0, Selector: "hash"})
	}
	if err := e.Store.Declare(e.T.Context(), topics); err != nil {
		e.T.Fatal(err)
	}

	for _, body := range []string{"first", "second"} {
		e.Exec(`SELECT txsvc.schedule(topic, 'k', $2::text, now()) FROM unnest($1::text[]) AS topic`, names, body)
	}

	return names
}

func TestTopicsShareATransaction(t *testing.T) {
	t.Parallel()

	for topics, want := range map[int]int{4: 1, 40: 3} {
		e := setup(t)
		names := e.scheduleInTopics(topics)

		if got, _, err := e.releaser.ReleaseDue(t.Context(), names); err != nil || got != 2*topics {
			t.Errorf("got %d released messages, %v, want %d", got, err, 2*topics)
		}
		if got := e.Count(`(SELECT DISTINCT xmin::text FROM txsvc.published) AS transactions`); got != want {
			t.Errorf("%d topics: got %d transactions, want %d", topics, got, want)
		}

		inOrder := e.Count(`(SELECT FROM txsvc.published GROUP BY topic
			HAVING string_agg(body, ' ' ORDER BY seq) = 'first second' AND bool_and(ordered = (topic ~ '[02468]$'))) AS topics`)
		if inOrder != topics {
			t.Errorf("got %d topics with both messages in order, want %d", inOrder, topics)
		}
	}
}

func TestFailingTopicStopsNoOther(t *testing.T) {
	t.Parallel()
	e := setup(t)
	names := e.scheduleInTopics(4)
	e.Exec(`ALTER TABLE txsvc.published ADD CONSTRAINT broken CHECK (topic <> 'topic-1')`)

	got, _, err := e.releaser.ReleaseDue(t.Context(), names)
	if got != 6 || err == nil || !strings.Contains(err.Error(), "topic topic-1") {
		t.Errorf("got %d released messages, %v, want 6 and an error about topic-1", got, err)
	}

	e.Exec(`ALTER TABLE txsvc.published DROP CONSTRAINT broken`)
	if got, _, err := e.releaser.ReleaseDue(t.Context(), names); err != nil || got != 2 {
		t.Errorf("after the failure: got %d released messages, %v, want 2", got, err)
	}
}

// setFloors makes the releaser work as among dead rows, and lets it see a first
// message of the topic.
func (e *env) setFloors(topic string) {
	e.T.Helper()
	floor := time.Now().Add(-time.Hour)
	e.Store.SetFloors(postgres.Floors{Rows: postgres.RowFloors{Scheduled: map[string]time.Time{topic: floor}}})

	e.Exec(`SELECT txsvc.schedule($1, 'k', 'first', now())`, topic)
	e.awaitPublished("first")
}

// scheduleLate imitates a transaction that commits a minute after its first call.
func (e *env) scheduleLate(topic string) {
	e.T.Helper()
	e.Exec(fmt.Sprintf(`SELECT txsvc.schedule('%[1]s', 'k', 'late', now());
		UPDATE txsvc.transactions SET deliver_at = now() - interval '1 minute' WHERE delivery = 'scheduled';
		SELECT txsvc.schedule('%[1]s', 'k', 'last', now())`, topic))
}

func TestLateCommitAmongDeadRowsIsFound(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.setFloors("plain")
	e.scheduleLate("plain")

	await.True(t, pgtest.Patience, "the late message is published", func() bool {
		e.release()
		return strings.Contains(e.published(), "late")
	})
}

func TestLateCommitAmongDeadRowsKeepsTheOrder(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.setFloors("lines")

	// A pass that has not ended would miss the late message, with or without dead rows.
	await.True(t, pgtest.Patience, "the pass has ended", func() bool { return e.releaser.HasEndedPass("lines") })
	e.scheduleLate("lines")

	e.awaitPublished("first late last")
}

func TestLargeMessagesShareNoTransaction(t *testing.T) {
	t.Parallel()
	e := setup(t)
	names := e.scheduleInTopics(4)
	e.Exec(`UPDATE txsvc.transactions SET body = repeat('x', 3000000)::bytea`)

	for _, want := range []int{0, 8} {
		if got, _, err := e.releaser.ReleaseDue(t.Context(), names); err != nil || got != want {
			t.Errorf("got %d released messages, %v, want %d", got, err, want)
		}
	}
	if got := e.Count(`(SELECT DISTINCT xmin::text FROM txsvc.published) AS transactions`); got != 4 {
		t.Errorf("got %d transactions, want 4", got)
	}
}

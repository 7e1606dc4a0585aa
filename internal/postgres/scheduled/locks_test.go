package scheduled_test

import (
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const lockKey = `SELECT txsvc.publish('lines', 'k', 'undone')`

// waiters returns the number of sessions that wait for a lock.
func (e *env) waiters() int {
	return e.Count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`)
}

// awaitLongWait releases until the due messages have queued for a key, and their short
// wait has ended.
func (e *env) awaitLongWait() {
	e.T.Helper()
	e.release()

	// On a slow machine, the short wait can look as old as a long one. A call
	// without topics starts no wait, and asks for another call while one runs.
	await.True(e.T, time.Minute, "the end of the short wait", func() bool {
		_, wait, err := e.releaser.ReleaseDue(e.T.Context(), nil)
		return err == nil && wait == pause.Forever
	})

	await.True(e.T, time.Minute, "the long wait", func() bool {
		e.release()
		return e.Count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'
			AND query_start < now() - interval '1.2 s'`) == 1
	})
}

func TestDueMessageWaitsForItsKeyLock(t *testing.T) {
	t.Parallel()
	e := setup(t)
	unlock := e.Lock(lockKey)
	e.Exec(`SELECT txsvc.schedule('lines', 'k', 'end', now())`)
	e.awaitLongWait()

	var bid sync.WaitGroup
	bid.Go(func() { e.Exec(`SELECT txsvc.publish('lines', 'k', 'bid')`) })
	await.True(t, time.Minute, "the bid waits", func() bool { return e.waiters() == 2 })
	unlock()
	bid.Wait()

	e.awaitPublished("end bid")
}

// TestReleaseChecksEachRowAgain: the messages change after they were found due.
func TestReleaseChecksEachRowAgain(t *testing.T) {
	t.Parallel()
	e := setup(t)
	unlock := e.Lock(lockKey)
	e.Exec(`SELECT txsvc.schedule('lines', 'k', id, now(), id => id) FROM unnest('{cancelled,replaced,kept}'::text[]) AS id`)
	e.awaitLongWait()

	if _, err := e.Store.Cancel(t.Context(), "cancelled", "operator", "paid"); err != nil {
		t.Fatal(err)
	}
	e.Exec(`SELECT txsvc.cancel('replaced'); SELECT txsvc.schedule('plain', 'other', 'new', now(), id => 'replaced')`)
	unlock()

	await.True(t, 10*time.Second, "the key lock", func() bool { return e.published() != "" })
	if got := e.published(); got != "kept" {
		t.Errorf("got %q, want only the unchanged message", got)
	}
}

// TestKeyThatIsFreedDuringAPass: the third batch must not overtake the second.
func TestKeyThatIsFreedDuringAPass(t *testing.T) {
	t.Parallel()
	e := setup(t)
	unlock := e.Lock(lockKey)
	e.Exec(`SELECT txsvc.schedule('lines', 'k', n::text, now()) FROM generate_series(1, 4100) AS n`)

	for range 2 {
		if _, _, err := e.releaser.ReleaseDue(t.Context(), []string{"lines"}); err != nil {
			t.Fatal(err)
		}
	}
	unlock()
	e.Lock(lockKey)() // waits for the first batch to have the key lock

	await.True(t, time.Minute, "all are published", func() bool {
		e.release()
		return e.Count(`txsvc.published`) == 4100
	})
	if e.published() != pgtest.Value[string](e.Env, `SELECT string_agg(n::text, ' ') FROM generate_series(1, 4100) AS n`) {
		t.Error("got the messages in another order than that of their calls")
	}
}

// TestLateCancelKeepsNoLock: the cancel waits for the release, which has the row.
func TestLateCancelKeepsNoLock(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
		CREATE TRIGGER wait AFTER INSERT ON txsvc.published EXECUTE FUNCTION wait();
		SELECT txsvc.schedule('plain', 'k', 'x', now(), id => 'r')`)
	resume := e.Lock(`SELECT pg_advisory_xact_lock(1)`)

	var both sync.WaitGroup
	both.Go(func() { e.release() })
	await.True(t, time.Minute, "the release waits", func() bool { return e.waiters() == 1 })

	var endCancel func()
	both.Go(func() { endCancel = e.Lock(`SELECT txsvc.cancel('r')`) })
	await.True(t, time.Minute, "the cancel waits", func() bool { return e.waiters() == 2 })
	resume()
	both.Wait()
	defer endCancel()

	free := e.Count(`(SELECT FROM txsvc.transactions WHERE delivery = 'pending' FOR UPDATE SKIP LOCKED) AS t`)
	if free != 1 {
		t.Errorf("got %d pending rows without a lock, want 1", free)
	}
}

package tools

import (
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/mariadb"
)

// mariaInbox has the statements of docs/consumers.md, and a database with their table.
type mariaInbox struct {
	t  *testing.T
	db *sql.DB

	insert, selectExpired, deleteRow string
}

func newMariaInbox(t *testing.T) *mariaInbox {
	t.Helper()

	blocks := manual.Blocks(t, "../../docs/consumers.md", "mysql")
	if len(blocks) != 3 {
		t.Fatalf("got %d blocks, want the table, the insert and the cleanup", len(blocks))
	}

	if shipped := manual.Text(t, "../../clients/inbox/inbox-mysql.sql"); !strings.HasSuffix(shipped, blocks[0]) {
		t.Errorf("got the file\n%s\nwant the manual's table", shipped)
	}

	db, err := sql.Open("mysql", "root@tcp("+mariadb.Start(t)+")/shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	await.Success(t, time.Minute, func() error { return db.PingContext(t.Context()) })

	b := &mariaInbox{t: t, db: db, insert: blocks[1]}
	b.selectExpired, b.deleteRow, _ = strings.Cut(strings.TrimSpace(blocks[2]), "\n")
	b.exec(blocks[0])
	return b
}

func (b *mariaInbox) exec(statement string, args ...any) {
	b.t.Helper()
	if _, err := b.db.ExecContext(b.t.Context(), statement, args...); err != nil {
		b.t.Fatal(err)
	}
}

// cleanUp deletes the expired rows as the manual says.
func (b *mariaInbox) cleanUp() {
	b.t.Helper()

	rows, err := b.db.QueryContext(b.t.Context(), b.selectExpired)
	if err != nil {
		b.t.Fatal(err)
	}
	defer rows.Close()

	for rows.Next() {
		var group, topic, id string
		if err := rows.Scan(&group, &topic, &id); err != nil {
			b.t.Fatal(err)
		}
		b.exec(b.deleteRow, group, topic, id)
	}
	if err := rows.Err(); err != nil {
		b.t.Fatal(err)
	}
}

// receive returns "first", "repeat" or "error".
func (b *mariaInbox) receive(group, topic, id any) string {
	_, err := b.db.ExecContext(b.t.Context(), b.insert, group, topic, id)

	refusal, ok := errors.AsType[*mysql.MySQLError](err)
	switch {
	case err == nil:
		return "first"
	case ok && refusal.Number == 1062:
		return "repeat"
	default:
		return "error"
	}
}

// race receives a message while another transaction has it, and then ends that one.
func (b *mariaInbox) race(id string, end func(*sql.Tx) error) (got string) {
	b.t.Helper()

	first, err := b.db.BeginTx(b.t.Context(), nil)
	if err != nil {
		b.t.Fatal(err)
	}
	if _, err := first.ExecContext(b.t.Context(), b.insert, "billing", "orders", id); err != nil {
		b.t.Fatal(err)
	}

	var second sync.WaitGroup
	second.Go(func() { got = b.receive("billing", "orders", id) })
	await.True(b.t, time.Minute, "the second consumer to wait", func() bool {
		var name string
		var waits int
		err := b.db.QueryRowContext(b.t.Context(), "show status like 'Innodb_row_lock_current_waits'").Scan(&name, &waits)
		return err == nil && waits > 0
	})

	if err := end(first); err != nil {
		b.t.Fatal(err)
	}

	second.Wait()
	return got
}

func TestInboxOnMariaDB(t *testing.T) {
	t.Parallel()
	b := newMariaInbox(t)
	want := func(want string, group, topic, id any) {
		t.Helper()
		if got := b.receive(group, topic, id); got != want {
			t.Errorf("%v %v %v: got %s, want %s", group, topic, id, got, want)
		}
	}

	want("first", "billing", "orders", "A1")
	want("repeat", "billing", "orders", "A1")
	want("first", "Billing", "orders", "A1")
	want("first", "billing", "invoices", "A1")
	want("error", "billing", "orders", "")
	want("error", "billing", "orders", nil)

	if got := b.race("B1", (*sql.Tx).Commit); got != "repeat" {
		t.Errorf("after a commit: got %s, want repeat", got)
	}
	if got := b.race("B2", (*sql.Tx).Rollback); got != "first" {
		t.Errorf("after a rollback: got %s, want first", got)
	}

	b.exec("update txsvc_inbox set received_at = now() - interval if(message_id = 'B1', 15, 13) day")

	// A slow handler holds the row that follows the expired one.
	slow, err := b.db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = slow.Rollback() }()
	const insertSlow = "insert into txsvc_inbox values ('billing', 'orders', 'slow', now() - interval 320 hour)"
	if _, err := slow.ExecContext(t.Context(), insertSlow); err != nil {
		t.Fatal(err)
	}

	b.cleanUp()
	want("first", "billing", "orders", "B1")
	want("repeat", "billing", "orders", "B2")
}

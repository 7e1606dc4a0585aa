package inbox_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/manual"
)

// A dump without data, a squashed migration and a TRUNCATE all leave empty tables.
const emptyTables = "TRUNCATE txsvc_inbox.messages, txsvc_inbox.cleanup"

func TestEmptyTablesCleanUp(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.exec(emptyTables)
	s.addOld(600, "15 days")
	s.addOld(7, "13 days")

	// The transaction that adds the missing row holds nobody up.
	slow := s.begin(pgx.ReadCommitted)
	slow.receive(2000)
	s.exec("SET lock_timeout = '1ms'")
	s.receive(2000)
	slow.exec("ROLLBACK")

	s.receive(2000)
	s.wantOld(7)
}

func TestEmptyTablesTakeARetention(t *testing.T) {
	t.Parallel()

	for name, statements := range map[string][]string{
		"the manual":      manual.Blocks(t, "../../docs/consumers.md#old-rows", "sql"),
		"load and update": {inboxSQL, "UPDATE txsvc_inbox.cleanup SET retention = '21 days'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := setup(t)
			s.exec(emptyTables)
			for _, statement := range statements {
				s.exec(statement)
			}

			s.addOld(3, "22 days")
			s.addOld(7, "20 days")
			s.receive(2000)
			s.wantOld(7)
		})
	}
}

func TestImportedRowsExpire(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.addOld(1, "16 days")
	s.receive(2000)

	s.addOld(600, "30 days")
	s.addOld(1, "15 days") // other rows keep expiring
	s.receive(2000)
	s.wantOld(0)

	s.addOld(600, "40 days")
	s.exec(inboxSQL)
	s.receive(2000)
	s.wantOld(0)
}

// replaceTable swaps in a table with another layout, as an administrator does.
func (s *session) replaceTable(key, partitionBy string, partitions ...string) {
	s.t.Helper()

	s.exec("ALTER TABLE txsvc_inbox.messages RENAME TO previous")
	s.exec("CREATE TABLE txsvc_inbox.messages (LIKE txsvc_inbox.previous INCLUDING DEFAULTS, PRIMARY KEY (" +
		key + ")) PARTITION BY " + partitionBy)
	s.exec("CREATE INDEX ON txsvc_inbox.messages (received_at); DROP TABLE txsvc_inbox.previous")

	for i, bounds := range partitions {
		s.exec(fmt.Sprintf("CREATE TABLE txsvc_inbox.part%d PARTITION OF txsvc_inbox.messages %s", i, bounds))
	}
}

func TestPartitionsKeepTheirNewRows(t *testing.T) {
	t.Parallel()

	for partitionBy, partitions := range map[string][]string{
		"LIST (consumer_group)": {"FOR VALUES IN ('old')", "DEFAULT"},
		"HASH (message_id)":     {"FOR VALUES WITH (MODULUS 2, REMAINDER 0)", "FOR VALUES WITH (MODULUS 2, REMAINDER 1)"},
	} {
		t.Run(strings.Fields(partitionBy)[0], func(t *testing.T) {
			t.Parallel()
			s := setup(t)
			s.replaceTable("consumer_group, topic, message_id", partitionBy, partitions...)
			s.addOld(1201, "15 days")

			s.receive(2000)
			s.wantOld(0)
			if got := s.count("txsvc_inbox.messages"); got != 2000 {
				t.Errorf("got %d rows, want 2000", got)
			}
		})
	}
}

// Partitions by time need the time in the key, so that key lets every copy in.
func TestTableWithoutItsKeyIsRefused(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.replaceTable("consumer_group, topic, message_id, received_at", "RANGE (received_at)", "DEFAULT")

	if got, err := s.firstTime("billing", "orders", "A1"); sqlState(err) != "42P10" {
		t.Errorf("got %t and %v, want SQLSTATE 42P10", got, err)
	}
}

package migrations_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The migration that adds tenants keeps the earlier columns of the view
// txsvc.current. Existing rows, and rows without the column, have
// no tenant.
func TestTenantColumn(t *testing.T) {
	t.Parallel()
	const write = `INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at, delivered_at)
		VALUES ($1, 'k', 'committed', 'delivered', 's', 't', '', 'b', 0, '', '', '', 0, 0, now(), now(), now())`

	url := stacktest.NewDatabase(t)
	if err := migrations.UpTo(t.Context(), url, migrations.Core, 50); err != nil {
		t.Fatal(err)
	}

	conn := connect(t, url)
	exec := func(sql string, args ...any) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
			t.Fatal(err)
		}
	}
	view := func() (columns []string) {
		t.Helper()
		rows, err := conn.Query(t.Context(), `SELECT * FROM txsvc.current LIMIT 0`, pgx.QueryExecModeExec)
		if err != nil {
			t.Fatal(err)
		}

		for _, f := range rows.FieldDescriptions() {
			columns = append(columns, f.Name)
		}
		rows.Close()
		return columns
	}

	before := view()
	exec(write, "acme/1")

	if err := migrations.UpTo(t.Context(), url, migrations.Core, 51); err != nil {
		t.Fatal(err)
	}
	exec(write, "acme/2")
	want := append(slices.Clone(before), "tenant")
	if got := view(); !slices.Equal(got, want) {
		t.Errorf("after up, the view has the columns %q, want %q", got, want)
	}

	const countWithoutTenant = `SELECT count(*) FROM txsvc.current WHERE tenant IS NULL AND delivery = 'delivered'`
	var none int
	if err := conn.QueryRow(t.Context(), countWithoutTenant).Scan(&none); err != nil || none != 2 {
		t.Errorf("got %d rows without a tenant (%v), want 2", none, err)
	}
}

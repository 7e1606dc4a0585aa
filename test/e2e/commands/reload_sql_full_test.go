//go:build full || long

package commands

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// The service checks its kinds over its own connections, so the check must work
// behind a pooler.
func TestSQLIsCheckedBehindAPooler(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`CREATE TABLE public.granted (n serial)`)
	service := e2e.GrantRoles(e).Service
	e.Exec(`CREATE TABLE public.forgotten (id text)`)

	file := e.WriteConfig(`
kinds:
  good: {topic: t, local: {sql: "insert into public.granted default values"}}
  bad: {topic: t, local: {sql: "insert into public.forgotten values (@id)"}}
`)
	pooled := pgtest.PgBouncer(t, service, "transaction")

	out, _ := servicetest.Command(t, nil, "check-config", "--database="+pooled, file)
	const want = "kinds.bad.local.sql: permission denied for table forgotten"
	if !strings.Contains(out, want) || strings.Contains(out, "kinds.good") {
		t.Errorf("got %s, want only %q", out, want)
	}
}

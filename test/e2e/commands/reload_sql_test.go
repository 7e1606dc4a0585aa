package commands

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestBrokenSQLIsNamed: a start, a reload and doctor check the SQL of the kinds
// with the service's rights, and name a kind that PostgreSQL refuses.
func TestBrokenSQLIsNamed(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`CREATE TABLE public.remarks (id text)`)

	login := e2e.GrantRoles(e).Service
	asService := "TXSVC_DATABASE_URL=" + login
	parsed, err := url.Parse(login)
	if err != nil {
		t.Fatal(err)
	}

	write := func(column, more string) {
		t.Helper()
		text := fmt.Sprintf(`
kinds:
  remark: {topic: %[1]s, local: {sql: "insert into public.remarks (%[2]s) values (@id)"}}
  early: {topic: %[1]s, local: {sql: "insert into public.later (id) values (@id)"}}
`, e.Topic, column)
		if err := os.WriteFile(e.Config, []byte(text+more), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	request := func(kind string) string {
		return `{"kind": "` + kind + `", "id": "` + kind + `", "shard_key": "k", "payload": {}}`
	}

	// The service starts, although a table is missing.
	write("id", "")
	s := e.Start(asService).Ready()
	s.AwaitDegraded("kind:early", "refuses the SQL")
	s.AwaitLog(`kinds.early.local.sql: relation \"public.later\" does not exist`, 1)

	// The table comes without its grant.
	e.Exec(`CREATE TABLE public.later (id text)`)
	const denied = "kinds.early.local.sql: permission denied for table later"
	if _, findings := e2e.RunDoctor(e, asService); !e2e.HasFinding(findings, "problem", "kinds", denied) {
		t.Errorf("doctor: got %v, want the problem %q", findings, denied)
	}

	// A typo does not replace a kind that works.
	write("idd", "")
	s.Signal(syscall.SIGHUP)
	s.AwaitLog(`kinds.remark.local.sql: column \"idd\"`, 1)
	s.AwaitDegraded("kinds", "keeps the previous kinds")
	s.MustPost("/v1/transactions", request("remark"), http.StatusCreated)

	// A new kind may come before its table, and a broken one stops no reload.
	write("id", "  added: {topic: "+e.Topic+", local: {sql: 'select from public.last'}}\n")
	e2e.ReloadService(s)
	s.AwaitDegraded("kind:added", "refuses the SQL")
	s.AwaitLog(denied, 1)

	// The reports end without a further reload.
	e.Exec(`CREATE TABLE public.last ()`)
	e.Exec(`GRANT SELECT, INSERT ON public.later, public.last TO ` + parsed.User.Username())
	await.Success(t, servicetest.ReadyTimeout, func() error {
		response, err := http.Get(s.URL + "/readyz")
		if err != nil {
			return err
		}

		if a, _ := servicetest.ReadAnswer(response); strings.Contains(a.Raw, `"name":"kind`) {
			return fmt.Errorf("/readyz: got %s, want no check of a kind", a.Raw)
		}
		return nil
	})
	s.MustPost("/v1/transactions", request("early"), http.StatusCreated)
}

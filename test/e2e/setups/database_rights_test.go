package setups

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestMixedOwners: if an administrator's upgrade has broken txsvc.publish,
// /readyz and txsvc doctor say so, and their advice helps.
func TestMixedOwners(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	service := e2e.GrantRoles(e).Service
	s := e.Start("TXSVC_DATABASE_URL=" + service).Ready()

	e.Exec(`ALTER FUNCTION txsvc.is_plain_call OWNER TO CURRENT_USER`)
	e2e.WantDenied(t, service, `SELECT txsvc.publish('`+e.Topic+`', 'k', 'x')`)
	s.AwaitDegraded("publish", "run txsvc migrate up as an administrator")
	_, got := e2e.RunDoctor(e, "TXSVC_DATABASE_URL="+service)
	if !e2e.HasFinding(got, "problem", "rights", "txsvc.is_plain_call") {
		t.Errorf("got %+v, want a problem with txsvc.is_plain_call", got)
	}

	if out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL}, "migrate", "up"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	e.AwaitOneMessage(e.Publish(`'k', 'x'`))
}

// TestHiddenCatalogs: a check that the role may not make is a warning.
func TestHiddenCatalogs(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	roles := e2e.GrantRoles(e)
	e.Exec(`REVOKE SELECT ON pg_subscription_rel, pg_stat_activity, pg_locks, pg_roles, pg_database,
		pg_auth_members, pg_prepared_xacts, pg_replication_slots, pg_settings FROM PUBLIC`)

	if out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + roles.Owner}, "migrate", "up"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	s := e.Start("TXSVC_DATABASE_URL=" + roles.Service).Ready()
	s.AwaitLog("pg_subscription_rel", 1)

	// The replica still notices a restore, and its end.
	e.Exec(`ALTER TABLE txsvc.retention DROP CONSTRAINT retention_pkey`)
	s.AwaitNotReady("is incomplete")
	e.Exec(`ALTER TABLE txsvc.retention ADD PRIMARY KEY (only_row)`)
	s.Ready()

	for i := range 150 {
		s.MustPost("/v1/transactions", e2e.CountedRequest("half", fmt.Sprint(i), "k"), http.StatusCreated)
	}
	e.AwaitOneMessage(e.Publish(`'k', 'x'`))

	code, got := e2e.RunDoctor(e, "TXSVC_DATABASE_URL="+roles.Service)
	if code != 2 || !e2e.HasFinding(got, "warning", "database", "pg_stat_activity, pg_subscription_rel") {
		t.Errorf("got the exit code %d and %+v, want only warnings, one about the catalogs", code, got)
	}
}

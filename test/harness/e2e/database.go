package e2e

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// ExecIn runs statements in a session of their own.
func ExecIn(t *testing.T, database, statements string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	if _, err := conn.Exec(t.Context(), statements); err != nil {
		t.Fatalf("%s: %v", statements, err)
	}
}

// NewRole makes a new role with the attributes the owner of the database, and
// returns the URL with which the role connects.
func NewRole(t *testing.T, database, attributes string) string {
	t.Helper()
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}

	name := "role_" + strings.ReplaceAll(uuid.New().String(), "-", "")[:12]
	ExecIn(t, database, `create role `+name+` login password 'secret' `+attributes+
		`; alter database `+u.Path[1:]+` owner to `+name)

	u.User = url.UserPassword(name, "secret")
	return u.String()
}

// StatesByID returns the state and the delivery of each row, by id.
func StatesByID(e *servicetest.Env) map[string]string {
	e.T.Helper()
	rows, err := e.DB.Query(context.Background(), `SELECT id, state || ' ' || delivery FROM txsvc.current`)
	if err != nil {
		e.T.Fatal(err)
	}
	defer rows.Close()

	found := make(map[string]string)
	for rows.Next() {
		var id, state string
		if err := rows.Scan(&id, &state); err != nil {
			e.T.Fatal(err)
		}
		found[id] = state
	}
	if err := rows.Err(); err != nil {
		e.T.Fatal(err)
	}
	return found
}

// AwaitNothingUnsent waits until all messages are sent or cancelled.
func AwaitNothingUnsent(e *servicetest.Env) {
	e.T.Helper()
	await.Success(e.T, 3*time.Minute, func() error {
		if got := e.Value(`SELECT count(*) FROM txsvc.unsent`); got > 0 {
			return fmt.Errorf("got %d unsent messages, want 0", got)
		}
		return nil
	})
}

// Logins has the database URLs of the manual's roles, and of a member of the owner.
type Logins struct{ Owner, Member, Service string }

// GrantRoles creates the roles of docs/deploy.md, with rights on the tables that
// the schema public has now.
func GrantRoles(e *servicetest.Env) Logins {
	e.T.Helper()
	u, err := url.Parse(e.DatabaseURL)
	if err != nil {
		e.T.Fatal(err)
	}

	name := func(role string) string { return "shop_" + role + "_" + e.Group[2:] }
	create := func(role, attributes string) string {
		e.Exec(`CREATE ROLE ` + name(role) + ` LOGIN PASSWORD 'secret' ` + attributes)
		u.User = url.UserPassword(name(role), "secret")
		return u.String()
	}
	created := Logins{
		Owner:   create("owner", ""),
		Member:  create("member", "IN ROLE "+name("owner")),
		Service: create("service", ""),
	}

	roles := migrations.Roles{Owner: name("owner"), Service: name("service"), Tables: "public"}
	if err := migrations.Grant(e.T.Context(), e.DatabaseURL, roles); err != nil {
		e.T.Fatal(err)
	}

	return created
}

// WantDenied runs statements in a session of their own, and fails the test
// unless a right is missing.
func WantDenied(t *testing.T, database, statements string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	if _, err := conn.Exec(t.Context(), statements); err == nil || !strings.Contains(err.Error(), "42501") {
		t.Errorf("%s: got %v, want a missing right", statements, err)
	}
}

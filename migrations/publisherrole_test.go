package migrations_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const publishOrder = `SELECT txsvc.publish('orders', 'k', 'x'),
	txsvc.cancel(txsvc.schedule('orders', 'k', 'x', now() + interval '1 hour'))`

// outcomes runs the statement as each role, and returns "ok" or the SQLSTATE.
func (s site) outcomes(statement string, roles ...string) (outcomes []string) {
	s.t.Helper()

	for _, role := range roles {
		_, err := connect(s.t, s.as(role)).Exec(s.t.Context(), statement)
		refused, isRefused := errors.AsType[*pgconn.PgError](err)
		switch {
		case isRefused:
			outcomes = append(outcomes, refused.Code)
		case err != nil:
			s.t.Fatal(err)
		default:
			outcomes = append(outcomes, "ok")
		}
	}

	return outcomes
}

// beside returns another database of the server, with the same roles.
func (s site) beside() site {
	s.url = stacktest.NewDatabase(s.t)
	return s
}

// newSiteWithMembers returns a database with the topic "orders", whose owner has
// minimal rights. The role direct is a member of txsvc_publisher, and app is one
// through team.
func newSiteWithMembers(t *testing.T) site {
	t.Helper()

	// A superuser's migration creates the role, if the server lacks it.
	storeAt(t, 90, `SELECT`)

	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", lastReleasedSchema)
	execSQL(t, s.url, s.expand(`SELECT txsvc.declare_topic('orders'), txsvc.declare_topic('payments');
		CREATE ROLE {direct} LOGIN PASSWORD 'secret' IN ROLE txsvc_publisher;
		CREATE ROLE {team} IN ROLE txsvc_publisher;
		CREATE ROLE {app} LOGIN PASSWORD 'secret' IN ROLE {team}`))

	return s
}

// The members of txsvc_publisher keep the right that they have in a database,
// and get none in a database where they had none.
func TestMembersKeepTheirRight(t *testing.T) {
	t.Parallel()
	const denied = "42501"
	s := newSiteWithMembers(t)
	migrateAt := func(schema int64, statements string) site {
		other := s.beside()
		if err := migrations.UpTo(t.Context(), other.url, migrations.Core, schema); err != nil {
			t.Fatal(err)
		}
		execSQL(t, other.url, statements)
		return other
	}
	notMigrated := migrateAt(lastReleasedSchema, `SELECT txsvc.declare_topic('orders')`)

	up(t, s.as("owner"), migrations.Core)

	execSQL(t, s.url, s.expand(`CREATE ROLE {late} LOGIN PASSWORD 'secret' IN ROLE txsvc_publisher`))
	assertEqual(t, "migrated", s.outcomes(publishOrder, "direct", "app", "late"), []string{"ok", "ok", denied})
	assertEqual(t, "not migrated", notMigrated.outcomes(publishOrder, "direct", "app", "late"), []string{"ok", "ok", "ok"})
	assertEqual(t, "reading", s.outcomes(`TABLE txsvc.published`, "direct", "app"), []string{denied, denied})

	for name, other := range map[string]site{
		"new":                   s.beside(),
		"without txsvc.publish": migrateAt(61, `SELECT`),
		"members shut out":      migrateAt(lastReleasedSchema, `REVOKE ALL ON ALL FUNCTIONS IN SCHEMA txsvc FROM txsvc_publisher`),
	} {
		up(t, other.url, migrations.Core)
		execSQL(t, other.url, `SELECT txsvc.declare_topic('orders')`)

		assertEqual(t, name, other.outcomes(publishOrder, "direct", "app"), []string{denied, denied})
	}

	// The right no longer depends on txsvc_publisher, but still on the team.
	execSQL(t, s.url, s.expand(`REVOKE txsvc_publisher FROM {direct}; REVOKE {team} FROM {app}`))
	assertEqual(t, "without memberships", s.outcomes(publishOrder, "direct", "app"), []string{"ok", denied})
}

// The limits of txsvc_publisher stay with a member, also when it leaves the role.
func TestMembersKeepTheirBinding(t *testing.T) {
	t.Parallel()
	s := newSiteWithMembers(t)
	execSQL(t, s.as("owner"), `SELECT txsvc.grant_publish('txsvc_publisher', topics => ARRAY['orders'])`)

	up(t, s.as("owner"), migrations.Core)
	execSQL(t, s.url, s.expand(`REVOKE txsvc_publisher FROM {direct}, {team}`))

	assertEqual(t, "its topic", s.outcomes(publishOrder, "direct", "app"), []string{"ok", "ok"})
	assertEqual(t, "another topic", s.outcomes(`SELECT txsvc.publish('payments', 'k', 'x')`, "direct", "app"),
		[]string{"TX030", "TX030"})
}

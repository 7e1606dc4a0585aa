package migrations_test

import (
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// site is a database with the manual's roles, and with each sort of login that
// can migrate. Its SQL names the roles in braces.
type site struct {
	t      *testing.T
	url    string
	suffix string
}

func newSite(t *testing.T) site {
	t.Helper()

	s := site{t: t, url: stacktest.NewDatabase(t), suffix: "-" + rand.Text()}
	execSQL(t, s.url, s.expand(`CREATE ROLE {owner} LOGIN PASSWORD 'secret';
		CREATE ROLE {service} LOGIN PASSWORD 'secret';
		CREATE ROLE {publisher} LOGIN PASSWORD 'secret';
		CREATE ROLE {superuser} LOGIN PASSWORD 'secret' SUPERUSER;
		CREATE ROLE {member} LOGIN PASSWORD 'secret' IN ROLE {owner};
		CREATE ROLE {noinherit} LOGIN PASSWORD 'secret' NOINHERIT IN ROLE {owner}`))

	return s
}

func (s site) expand(sql string) string {
	return strings.NewReplacer("{", `"`, "}", s.suffix+`"`).Replace(sql)
}

func (s site) as(role string) string {
	u, err := url.Parse(s.url)
	if err != nil {
		s.t.Fatal(err)
	}

	u.User = url.UserPassword(role+s.suffix, "secret")
	return u.String()
}

func (s site) grant() {
	s.t.Helper()

	roles := migrations.Roles{Owner: "owner" + s.suffix, Service: "service" + s.suffix, Publisher: "publisher" + s.suffix}
	if err := migrations.Grant(s.t.Context(), s.url, roles); err != nil {
		s.t.Fatal(err)
	}
}

// upLikeRelease migrates without switching to the owner, as released programs do.
func (s site) upLikeRelease(role string, version int64) {
	s.t.Helper()
	if err := migrations.UpTo(s.t.Context(), s.as(role), migrations.Core, version); err != nil {
		s.t.Fatal(err)
	}
}

func (s site) wantOneOwner() {
	s.t.Helper()
	execSQL(s.t, s.url, s.expand(`DO $$ BEGIN ASSERT ARRAY['{owner}'::regrole::oid] = ARRAY(
		SELECT relowner FROM pg_class WHERE relnamespace = 'txsvc'::regnamespace
		UNION SELECT proowner FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace
		UNION SELECT typowner FROM pg_type WHERE typnamespace = 'txsvc'::regnamespace); END $$`))
}

// wantWorking checks that each role can do its job, and the service no more.
func (s site) wantWorking() {
	s.t.Helper()
	s.wantOneOwner()

	execSQL(s.t, s.as("service"), `DELETE FROM txsvc.known_queues; TABLE txsvc.unsent; TABLE txsvc.history_n_seq;
		INSERT INTO txsvc.topics VALUES ('t', true, 'hash', now()); UPDATE txsvc.topics SET asleep = true;
		DO $$ BEGIN
			ASSERT NOT has_table_privilege('txsvc.api_keys', 'INSERT, UPDATE, DELETE');
			ASSERT NOT has_table_privilege('txsvc.migrations_core', 'INSERT, UPDATE, DELETE');
			ASSERT (SELECT bool_and(has_function_privilege(oid, 'EXECUTE')) FROM pg_proc
				WHERE pronamespace = 'txsvc'::regnamespace);
		END $$`)
	execSQL(s.t, s.as("publisher"), `SELECT txsvc.publish('t', 'k', 'x'),
		txsvc.cancel(txsvc.schedule('t', 'k', 'x', now() + interval '1 hour'))`)
}

func TestEachLoginMigrates(t *testing.T) {
	t.Parallel()

	for _, login := range []string{"owner", "superuser", "member", "noinherit"} {
		t.Run(login, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.grant()
			s.upLikeRelease("owner", 110)

			// Publishers keep running, so no step may leave an object with another owner.
			execSQL(t, s.url, s.expand(`CREATE FUNCTION public.only_owner() RETURNS event_trigger LANGUAGE plpgsql
					AS $$ BEGIN ASSERT quote_ident(current_user) = '{owner}'; END $$;
				CREATE EVENT TRIGGER only_owner ON ddl_command_start WHEN TAG IN ('CREATE FUNCTION', 'CREATE TABLE')
					EXECUTE FUNCTION public.only_owner()`))

			up(t, s.as(login), migrations.Core)

			s.wantWorking()
			if got := applied(t, s.as(login), migrations.Core); got != "core: all" {
				t.Errorf("got %s, want core: all", got)
			}
		})
	}
}

func TestMixedOwnersAreRepaired(t *testing.T) {
	t.Parallel()

	upgradedBy := func(s site, login string) {
		s.grant()
		s.upLikeRelease("owner", 110)
		s.upLikeRelease(login, 116)
	}

	for name, steps := range map[string]func(site){
		"by the member": func(s site) {
			upgradedBy(s, "member")
			up(s.t, s.as("member"), migrations.Core)
		},
		"by migrate grants": func(s site) {
			upgradedBy(s, "superuser")
			s.grant()
			s.wantOneOwner()
			up(s.t, s.as("owner"), migrations.Core)
		},
		"after the owner's try": func(s site) {
			upgradedBy(s, "superuser")
			err := migrations.Up(s.t.Context(), s.as("owner"), migrations.Core)
			if want := "belong to the role superuser" + s.suffix; err == nil || !strings.Contains(err.Error(), want) {
				s.t.Errorf("got %v, want an error with %q", err, want)
			}
			up(s.t, s.as("superuser"), migrations.Core)
		},
		"installed by a superuser": func(s site) {
			s.grant()
			s.upLikeRelease("superuser", 116)
			up(s.t, s.as("superuser"), migrations.Core, migrations.Example)
		},
		"installed before the grants": func(s site) {
			s.upLikeRelease("superuser", 110)
			s.grant()
			up(s.t, s.as("owner"), migrations.Core)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			steps(s)
			s.wantWorking()
		})
	}
}

// A role that has created the tables in an administrator's schema keeps them.
func TestTablesInSchemaOfAdministrator(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()
	execSQL(t, s.url, s.expand(`ALTER SCHEMA txsvc OWNER TO {superuser};
		GRANT ALL ON SCHEMA txsvc TO {owner} WITH GRANT OPTION`))
	s.upLikeRelease("owner", 110)

	up(t, s.as("superuser"), migrations.Core)

	s.wantWorking()
}

func TestMemberThatCannotSwitchIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", 110)
	execSQL(t, s.url, s.expand(`GRANT {owner} TO {member} WITH SET FALSE`))

	err := migrations.Up(t.Context(), s.as("member"), migrations.Core)

	if want := "WITH SET TRUE"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
	s.wantOneOwner()
}

// The manual's steps after a restore without rights let only publishers publish.
func TestGrantsAfterRestoreWithoutRights(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	up(t, s.url, migrations.Core)
	execSQL(t, s.url, `UPDATE pg_proc SET proacl = NULL WHERE pronamespace = 'txsvc'::regnamespace`)

	s.grant()
	up(t, s.as("owner"), migrations.Core)

	s.wantWorking()
	execSQL(t, s.url, `DO $$ BEGIN ASSERT NOT EXISTS (SELECT FROM pg_proc
		WHERE proname = 'publish' AND has_function_privilege('public', oid, 'execute')); END $$`)
}

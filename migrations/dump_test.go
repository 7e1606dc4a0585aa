package migrations_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/migrations"
)

// releasedSchemas has the schema of each release, oldest first.
var releasedSchemas = []int64{20, 61, 101, 110, 116, 125, 135, 137}

// lastReleasedSchema is the schema of the newest release.
var lastReleasedSchema = releasedSchemas[len(releasedSchemas)-1]

// grantDump creates a role with the rights that pg_dump needs now, and without
// default privileges.
func (s site) grantDump(role string) {
	s.t.Helper()
	execSQL(s.t, s.url, s.expand(fmt.Sprintf(`CREATE ROLE {%[1]s} LOGIN PASSWORD 'secret';
		GRANT USAGE ON SCHEMA txsvc TO {%[1]s};
		GRANT SELECT ON ALL TABLES IN SCHEMA txsvc TO {%[1]s};
		GRANT SELECT ON ALL SEQUENCES IN SCHEMA txsvc TO {%[1]s}`, role)))
}

// dumped returns the tables and sequences that the role can read, or those that
// it cannot read.
func (s site) dumped(role string, readable bool) []string {
	s.t.Helper()
	rows, _ := connect(s.t, s.as(role)).Query(s.t.Context(), `SELECT relname FROM pg_class
		WHERE relnamespace = 'txsvc'::regnamespace AND relkind IN ('r', 'p', 'S')
			AND has_table_privilege(oid, 'SELECT') = $1
		ORDER BY relname`, readable)

	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		s.t.Fatal(err)
	}
	return names
}

// A role that could dump a release can dump the newest schema. If this test fails
// for a new table, grant SELECT on it to the readers of the table that it extends.
func TestDumpAfterUpgrade(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()

	for _, schema := range releasedSchemas {
		s.upLikeRelease("owner", schema)
		s.grantDump(fmt.Sprint("dump", schema))
	}
	up(t, s.as("owner"), migrations.Core)

	for _, schema := range releasedSchemas {
		if got := s.dumped(fmt.Sprint("dump", schema), false); len(got) > 0 {
			t.Errorf("a role that could dump schema %d cannot read %q", schema, got)
		}
	}
}

// A service whose rights were granted by hand can use all that an upgrade adds for it.
// A role that only reads gets no right to write.
func TestUpgradeKeepsHandMadeRights(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", lastReleasedSchema)
	s.grantDump("reader")
	s.grantDump("writer")
	execSQL(t, s.url, s.expand(`GRANT INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA txsvc TO {writer};
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA txsvc TO {writer}`))

	up(t, s.as("owner"), migrations.Core)

	execSQL(t, s.as("writer"), `DO $$ DECLARE missing text; BEGIN
			SELECT string_agg(relname || ' ' || needed, ', ') INTO missing
			FROM pg_class c, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS needed
			WHERE relnamespace = 'txsvc'::regnamespace AND relkind = 'r' AND NOT has_table_privilege(c.oid, needed);
			ASSERT missing IS NULL, missing;
			ASSERT has_function_privilege('txsvc.refuse_missing_result()', 'EXECUTE');
		END $$;
		SELECT txsvc.save_settings(false, ARRAY(SELECT txsvc.readable_settings('{timezone}')));
		INSERT INTO txsvc.topics (name, ordered, selector, asleep) VALUES ('t', true, 'hash', true);
		SELECT txsvc.publish('t', 'k', 'x'), txsvc.cancel(txsvc.schedule('t', 'k', 'x', now() + interval '1 hour'))`)
	execSQL(t, s.as("reader"),
		`DO $$ BEGIN ASSERT NOT has_table_privilege('txsvc.receipts', 'INSERT, UPDATE, DELETE'); END $$`)
}

// A role that could not dump before an upgrade gets no table with secrets.
func TestDumpRightsStayNarrow(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", 116)
	s.grantDump("analyst")
	execSQL(t, s.url, s.expand(`REVOKE SELECT ON txsvc.api_keys FROM {analyst};
		GRANT USAGE ON SCHEMA txsvc TO {noinherit};
		GRANT SELECT ON txsvc.topic_queues, txsvc.senders TO {noinherit}`))

	up(t, s.as("owner"), migrations.Core)

	if got := s.dumped("analyst", false); !slices.Contains(got, "api_keys") {
		t.Errorf("got the unreadable objects %q, want api_keys among them", got)
	}
	if got, want := s.dumped("noinherit", true), []string{"sending", "topic_queues"}; !slices.Equal(got, want) {
		t.Errorf("got the readable objects %q, want %q", got, want)
	}
}

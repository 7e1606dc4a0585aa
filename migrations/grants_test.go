package migrations_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Roles that got their rights at schema 101 can do after an upgrade what they
// could do before.
func TestReleasedGrants(t *testing.T) {
	database := stacktest.NewDatabase(t)
	if err := migrations.UpTo(t.Context(), database, migrations.Core, 101); err != nil {
		t.Fatal(err)
	}

	suffix := strings.ToLower(rand.Text())
	withRoleNames := strings.NewReplacer("SERVICE", "service_"+suffix, "SHOP", "shop_"+suffix).Replace
	execSQL(t, database, withRoleNames(`CREATE ROLE SERVICE; CREATE ROLE SHOP; SELECT txsvc.grant_publish('SHOP');
		GRANT USAGE ON SCHEMA txsvc TO SERVICE;
		GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA txsvc TO SERVICE;
		GRANT USAGE, SELECT, UPDATE ON ALL SEQUENCES IN SCHEMA txsvc TO SERVICE;
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA txsvc TO SERVICE;
		ALTER DEFAULT PRIVILEGES IN SCHEMA txsvc GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO SERVICE;
		ALTER DEFAULT PRIVILEGES IN SCHEMA txsvc GRANT EXECUTE ON FUNCTIONS TO SERVICE;
		INSERT INTO txsvc.topics (name, ordered, selector, line_seed) VALUES ('t', true, 'hash', 0)`))

	up(t, database, migrations.Core)

	for _, role := range []string{"SERVICE", "SHOP"} {
		execSQL(t, database, withRoleNames(`SET ROLE `+role+`; SET txsvc.tenant = 'acme';
			SELECT txsvc.publish('t', n::text, 'x') FROM generate_series(1, 100) n`))
	}

	execSQL(t, database, withRoleNames(`SET ROLE SERVICE; SELECT txsvc.lock_key(n) FROM generate_series(1, 100) n;
		INSERT INTO txsvc.api_keys (hash, name, scopes) VALUES ('', 'shop', '{submit}');
		INSERT INTO txsvc.tenants (name) VALUES ('acme') ON CONFLICT DO NOTHING`))
}

// The service's role cannot change a version table, even one that is created
// after its rights were granted.
func TestVersionTablesAreReadOnly(t *testing.T) {
	database := stacktest.NewDatabase(t)
	service := "service_" + strings.ToLower(rand.Text())
	if err := migrations.Grant(t.Context(), database, migrations.Roles{Owner: "txsvc", Service: service}); err != nil {
		t.Fatal(err)
	}

	up(t, database, migrations.Core, migrations.Example)

	execSQL(t, database, `DO $$ BEGIN ASSERT (SELECT count(*) FROM pg_class
		WHERE relname IN ('migrations_core', 'migrations_example')
		AND has_table_privilege('`+service+`', oid, 'SELECT')
		AND NOT has_table_privilege('`+service+`', oid, 'INSERT, UPDATE, DELETE')) = 2; END $$`)
}

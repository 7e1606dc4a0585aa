package servicetest

import (
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/txsvc/txsvc/migrations"
)

// wantsUnusualDatabase is true in the stage of .ci/test that gives each
// environment a database unlike a new one.
func wantsUnusualDatabase() bool { return os.Getenv("TXSVC_TEST_DATABASE") == "unusual" }

// unusualDatabase takes the names of the database and of the service's role. The
// role gets the rights on the tables that the test creates later.
const unusualDatabase = `
	ALTER DATABASE %[1]s SET timezone = 'Asia/Kathmandu';
	ALTER DATABASE %[1]s SET default_transaction_isolation = 'serializable';
	ALTER DATABASE %[1]s SET datestyle = 'SQL, DMY';
	ALTER DATABASE %[1]s SET intervalstyle = 'sql_standard';
	ALTER DATABASE %[1]s SET bytea_output = 'escape';
	ALTER DATABASE %[1]s SET search_path = "Their App", public;
	CREATE SCHEMA IF NOT EXISTS "Their App";

	REVOKE ALL ON DATABASE %[1]s FROM PUBLIC;
	REVOKE ALL ON SCHEMA public, txsvc FROM PUBLIC;
	REVOKE ALL ON ALL FUNCTIONS IN SCHEMA txsvc FROM PUBLIC;

	CREATE PUBLICATION %[2]s FOR ALL TABLES;

	ALTER ROLE %[2]s PASSWORD '%[2]s';
	GRANT USAGE ON SCHEMA "Their App" TO %[2]s;
	ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO %[2]s;
	ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON SEQUENCES TO %[2]s`

// makeUnusual changes the defaults of the database, and creates a role with the
// smallest rights for the service.
func (e *Env) makeUnusual() {
	e.T.Helper()
	if e.Value(`SELECT count(*) FROM pg_roles WHERE rolname = current_user AND rolsuper`) == 0 {
		return // the test has its own roles
	}

	config := e.DB.Config().ConnConfig
	e.role = "service_" + strings.TrimPrefix(e.Group, "g-")

	roles := migrations.Roles{Owner: config.User, Service: e.role, Tables: "public"}
	if err := migrations.Grant(e.T.Context(), e.DatabaseURL, roles); err != nil {
		e.T.Fatal(err)
	}

	e.Exec(fmt.Sprintf(unusualDatabase, config.Database, e.role))
	e.DB.Reset()
}

// serviceURL returns the database URL with which services connect.
func (e *Env) serviceURL() string {
	u, err := url.Parse(e.DatabaseURL)
	if err != nil || e.role == "" {
		return e.DatabaseURL
	}

	u.User = url.UserPassword(e.role, e.role)
	return u.String()
}

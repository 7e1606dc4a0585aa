package commands

import (
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNoCommandPrintsPassword gives each command that connects a URL in a wrong
// spelling, and in a wrong place.
func TestNoCommandPrintsPassword(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	u, err := url.Parse(e.DatabaseURL)
	if err != nil {
		t.Fatal(err)
	}

	// These variables supply the parts that a wrong spelling leaves out, so
	// only the test's own server is asked.
	password, _ := u.User.Password()
	settings := []string{
		"PGHOST=" + u.Hostname(),
		"PGPORT=" + u.Port(),
		"PGUSER=" + u.User.Username(),
		"PGPASSWORD=" + password,
		"PGDATABASE=" + u.Path[1:],
		"TXSVC_NAMESERVERS=" + strings.Join(e.Nameservers, ","),
		"TXSVC_CONFIG=" + e.Config,
		"TXSVC_LISTEN=127.0.0.1:0",
	}

	refused := func(database, want string, args ...string) {
		t.Helper()
		out, err := servicetest.Command(t, append(settings, "TXSVC_DATABASE_URL="+database), args...)
		if err == nil || strings.Contains(out, "hunter") || !strings.Contains(out, want) {
			t.Errorf("%v with %s: got %.600q (%v), want an error with %q and without the password",
				args, database, out, err, want)
		}
	}

	plain := "postgres://u:hunter2@" + u.Host + "/x?sslmode=disable"
	grants := []string{"migrate", "grants", "--apply", "--owner", "o", "--service", "s"}
	for _, args := range [][]string{
		grants, {"migrate", "up"}, {"migrate", "down"}, {"migrate", "status"}, {"doctor"},
		{"sql", "select 1"}, {"check-config", "--database"},
		{"keys", "list", "--database"}, {"route", "accept", e.Topic}, {"verify", "--publish"},
		{"serve"},
	} {
		refused(`"`+plain+`"`, "quotes", args...)
	}

	refused("postgres://u:hunter2/hunter3@"+u.Host+"/x", "%2F", grants...)
	refused("postgres://"+u.Host+u.Path+"?sslpassword=hunter1&hunter2=hunter3", "%26", grants...)
	refused("sslpassword=hunter1 hunter2=hunter3", "%26", "doctor")
	refused(e.DatabaseURL, "unexpected argument", "migrate", "up", plain)
	refused(e.DatabaseURL, "unexpected argument", "migrate", "up", "--database-url", "port="+u.Port(),
		"password=hunter2")
	refused(e.DatabaseURL, "no such file", "check-config", "--database", plain)
	refused(e.DatabaseURL+"&schema=public", "schema", "doctor")
}

// TestParametersOfPsql: parameters that only libpq knows are not sent to the
// server, which would refuse the session.
func TestParametersOfPsql(t *testing.T) {
	t.Parallel()
	database := stacktest.Shared(t).URL +
		"&keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=9000" +
		"&gssencmode=disable&gsslib=gssapi&gssdelegation=0&sslcompression=0" +
		"&ssl_min_protocol_version=TLSv1.2&requiressl=0" +
		"&fallback_application_name=x&load_balance_hosts=disable&hostaddr=127.0.0.1&client_encoding=auto"

	out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + database}, "sql", "select 6 * 7")
	if err != nil || !strings.Contains(out, "42") {
		t.Errorf("got %s (%v), want 42", out, err)
	}
}

package manual

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The roles of docs/deploy.md#prepare-the-database. The administrator is no superuser.
const (
	manualAdmin     = "admin"
	manualOwner     = "shop_owner"
	manualService   = "shop_txsvc"
	manualPublisher = "shop"
)

// manualPages has the role that runs the SQL of each page, in the order of the test.
var manualPages = []struct{ page, role string }{
	{"docs/testing.md", manualPublisher},
	{"README.md", manualPublisher},
	{"docs/publish.md", manualPublisher},
	{"docs/schedule.md", manualPublisher},
	{"docs/java.md", manualOwner},
	{"docs/deploy.md", manualOwner},
	{"docs/operations.md", manualOwner},
	{"docs/alerts.md", manualAdmin},
	{"docs/database.md", manualOwner},
}

// manualExceptions has the statements for which their page names another role.
var manualExceptions = map[string]string{
	"txsvc.declare_topic": manualOwner,
	"txsvc.grant_publish": manualOwner,
	"alter role":          manualAdmin,
	"drop role":           manualAdmin,
}

// pagesForOtherDatabases have SQL for databases without txsvc's roles.
var pagesForOtherDatabases = []string{"docs/consumers.md"}

// installation is a database that was prepared as the manual describes.
type installation struct {
	t      *testing.T
	admin  string // URL
	suffix string // of the roles' names
}

func newInstallation(t *testing.T) installation {
	t.Helper()
	in := installation{
		t:      t,
		admin:  e2e.NewRole(t, stacktest.NewDatabase(t), "createrole createdb"),
		suffix: "_" + strings.ToLower(rand.Text()),
	}

	in.command(manualAdmin, "migrate", "grants", "--apply", "--tables", "public",
		"--owner", manualOwner+in.suffix, "--service", manualService+in.suffix, "--publisher", manualPublisher+in.suffix)
	in.exec(manualAdmin, `alter role shop_owner password 'secret'; alter role shop`+in.suffix+` password 'secret'`)
	in.command(manualOwner, "migrate", "up")

	return in
}

func (in installation) urlOf(role string) string {
	if role == manualAdmin {
		return in.admin
	}

	u, err := url.Parse(in.admin)
	if err != nil {
		in.t.Fatal(err)
	}
	u.User = url.UserPassword(role+in.suffix, "secret")

	return u.String()
}

func (in installation) command(role string, args ...string) {
	in.t.Helper()
	if out, err := servicetest.Command(in.t, []string{"TXSVC_DATABASE_URL=" + in.urlOf(role)}, args...); err != nil {
		in.t.Fatalf("txsvc %s as %s: %v\n%s", args, role, err, out)
	}
}

// exec runs statements that name the manual's roles.
func (in installation) exec(role, statements string) {
	in.t.Helper()
	names := strings.NewReplacer(
		manualOwner, manualOwner+in.suffix,
		manualService, manualService+in.suffix,
		"'shop'", "'shop"+in.suffix+"'",
		"to shop;", "to shop"+in.suffix+";")

	e2e.ExecIn(in.t, in.urlOf(role), names.Replace(statements))
}

// TestManualWithItsRoles runs each block of SQL in the manual as the role that its
// page names.
func TestManualWithItsRoles(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.exec(manualOwner, `select txsvc.declare_topic('orders'); grant select on txsvc.unsent to shop;`)
	in.exec(manualAdmin, `create table public.shipments (id int generated always as identity, customer text);
		grant select, insert on public.shipments to shop;`)

	for _, p := range manualPages {
		for _, block := range e2e.SQLOf(t, p.page) {
			role := p.role
			for statement, other := range manualExceptions {
				if strings.Contains(block, statement) {
					role = other
				}
			}
			in.exec(role, block)
		}

		switch p.page {
		case "docs/schedule.md": // no service sends the messages, for which the next page would wait
			in.command(manualOwner, "migrate", "detach", "--yes")
		case "docs/java.md":
			in.exec(manualPublisher, `select * from cutover.use_txsvc`)
			in.exec(manualOwner, `drop schema cutover cascade`)
		}
	}
}

func TestEachPageWithSQLHasARole(t *testing.T) {
	t.Parallel()
	known := slices.Clone(pagesForOtherDatabases)
	for _, p := range manualPages {
		known = append(known, p.page)
	}

	pages, err := fs.Glob(os.DirFS("../../.."), "docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("got the pages %q and %v, want the manual", pages, err)
	}
	for _, page := range pages {
		if len(e2e.SQLOf(t, page)) > 0 && !slices.Contains(known, page) {
			t.Errorf("%s has SQL, but no entry in manualPages", page)
		}
	}
}

// TestManualFindsWhatWaits: the manual's queries see the messages of each way in.
func TestManualFindsWhatWaits(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%[1]s: {ordered: true}}
kinds:
  outbox: {topic: %[1]s, ordered: true, delivery: outbox, local: {sql: "select 1"}}
  external: {topic: %[1]s, ordered: true, local: {external: {expires_after: 1h}}}`, e.Topic))
	s := e.Start().Ready()

	s.MustPost("/v1/transactions", `{"kind": "outbox", "id": "pending", "shard_key": "m1", "payload": {}}`, http.StatusCreated)
	e.AwaitDelivered()
	s.MustPost("/v1/transactions", `{"kind": "external", "shard_key": "m2", "payload": {}}`, http.StatusCreated)
	s.Stop()

	e.Exec(strings.ReplaceAll(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, lease_until = now()
			WHERE id = 'pending';
		SELECT txsvc.publish(TOPIC, 'm3', 'x'), txsvc.publish(TOPIC, 'm4', 'x', id => 'with-id'),
			txsvc.schedule(TOPIC, 'm5', 'x', now()), txsvc.schedule(TOPIC, 'm6', 'x', interval '1 hour'),
			txsvc.publish(TOPIC, 'another-cell', 'x')`, "TOPIC", "'"+e.Topic+"'"))

	if got := e.Value(e2e.SQLOf(t, e2e.CellsSection)[0]); got != 6 {
		t.Errorf("got %d messages that hold up the move of their keys, want 6", got)
	}

	list, _, _ := strings.Cut(e2e.SQLOf(t, "docs/operations.md#looking-at-waiting-messages")[0], ";")
	var got string
	err := e.DB.QueryRow(t.Context(), `SELECT string_agg(shard_key, ' ' ORDER BY shard_key) FROM (`+list+`) AS l`).Scan(&got)
	if want := "another-cell m1 m3 m4 m5"; err != nil || got != want {
		t.Errorf("got the waiting keys %q and %v, want %q", got, err, want)
	}
}

package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestRotationKeepsEverything: a key's successor differs only in its hash and
// its dates, and lives as long as the key.
func TestRotationKeepsEverything(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	const rights = "--scope send --scope read --kind k --topic t --tenant acme"
	database := []string{"TXSVC_API_KEYS_DATABASE=1", "TXSVC_DATABASE_URL=" + stacktest.NewMigrated(t)}
	file := []string{"TXSVC_API_KEYS_FILE=" + filepath.Join(t.TempDir(), "keys.yaml")}

	for name, tc := range map[string]struct {
		env           []string
		first, rotate string
		want          time.Duration // 0: the key never expires
	}{
		"file":      {file, "--expires 90d --max-in-flight 3 --rate 5/s,burst=7", "", 90 * day},
		"unlimited": {file, "--max-in-flight 0 --rate 0", "", 0},
		"shorter":   {file, "--expires 90d", "--expires 1d", day},
		"database":  {database, "--expires 90d", "", 90 * day},
	} {
		run := func(args string) string {
			out, err := servicetest.Command(t, tc.env, strings.Fields("keys "+args)...)
			if err != nil {
				t.Fatalf("keys %s: %s (%v)", args, out, err)
			}
			return out
		}

		run("new --name " + name + " " + rights + " " + tc.first)
		out := run("new --name " + name + " --rotate " + tc.rotate)
		if got := strings.Contains(out, "It expires at"); got != (tc.want > 0) {
			t.Errorf("%s: got %q, want the date in it: %t", name, out, tc.want > 0)
		}

		type listed struct {
			Name, Tenant, Rate    string
			Scopes, Kinds, Topics []string
			MaxInFlight           *int `json:"max_in_flight"`
			Created, Expires      time.Time
		}
		var keys []listed
		if err := json.Unmarshal([]byte(run("list --json")), &keys); err != nil {
			t.Fatal(err)
		}
		keys = slices.DeleteFunc(keys, func(k listed) bool { return k.Name != name })

		if diff := cmp.Diff(keys[0], keys[1], cmpopts.IgnoreTypes(time.Time{})); diff != "" {
			t.Errorf("%s (-old +new):\n%s", name, diff)
		}
		if got := max(0, keys[1].Expires.Sub(keys[1].Created)); got != tc.want {
			t.Errorf("%s: got a lifetime of %s, want %s", name, got, tc.want)
		}
	}
}

// TestKeysFromTheCommandLine creates, uses, rotates and revokes keys while the
// service runs. The service listens on an address that other machines can
// reach.
func TestKeysFromTheCommandLine(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	file := filepath.Join(t.TempDir(), "keys.yaml")
	first := servicetest.NewKey(t, file, "shop", "--scope", "submit", "--scope", "read", "--kind", "order.create",
		"--expires", "90d")

	s := e.Start("TXSVC_LISTEN=0.0.0.0:0", "TXSVC_API_KEYS_FILE="+file, "TXSVC_LOG_LEVEL=debug")
	_, port, _ := strings.Cut(strings.TrimPrefix(s.URL, "http://["), "]")
	s.URL = "http://127.0.0.1" + port
	s.Ready()

	if got := e2e.StatusWith(s, "", "/v1/kinds"); got != http.StatusUnauthorized {
		t.Errorf("without a key: got %d, want 401", got)
	}

	request, err := http.NewRequest(http.MethodPost, s.URL+"/v1/orders",
		strings.NewReader(servicetest.Order("o-1", "acme")))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+first)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := servicetest.ReadAnswer(response); err != nil || a.HTTPStatus != http.StatusCreated {
		t.Errorf("an order with a key: got %d %s (%v), want 201", a.HTTPStatus, a.Raw, err)
	}
	if got := e2e.StatusWith(s, first, "/v1/transactions/o-1"); got != http.StatusOK {
		t.Errorf("reading it: got %d, want 200", got)
	}

	second := servicetest.NewKey(t, file, "shop", "--rotate")
	e2e.AwaitStatus(s, second, http.StatusOK)
	e2e.AwaitStatus(s, first, http.StatusOK)

	if out, err := servicetest.Command(t, nil, "keys", "revoke", "shop", "--old", "--file", file); err != nil {
		t.Fatalf("keys revoke: %s (%v)", out, err)
	}
	e2e.AwaitStatus(s, first, http.StatusUnauthorized)
	e2e.AwaitStatus(s, second, http.StatusOK)

	if err := os.WriteFile(file, []byte("keys: broken\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	await.True(t, 20*time.Second, "the broken file in /readyz", func() bool {
		response, err := http.Get(s.URL + "/readyz")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		var ready struct{ Status string }
		err = json.NewDecoder(response.Body).Decode(&ready)
		return err == nil && response.StatusCode == http.StatusOK && ready.Status == "degraded"
	})
	e2e.AwaitStatus(s, second, http.StatusOK)

	for _, secret := range []string{first, second} {
		if strings.Contains(s.Log.String(), secret) {
			t.Error("the log has a key")
		}
	}
	if !strings.Contains(s.Log.String(), "not encrypted") {
		t.Error("the log does not warn of keys over connections that are not encrypted")
	}
}

// TestKeysInTheDatabase creates and revokes keys in the database while the
// service runs. Their use is recorded.
func TestKeysInTheDatabase(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	env := []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL}
	operator := servicetest.NewKeyIn(t, env, "oncall", "--database", "--scope", "operate,submit,read")
	s := e.Start("TXSVC_API_KEYS_DATABASE=1").Ready()

	reader := servicetest.NewKeyIn(t, env, "till", "--database", "--scope", "read")
	e2e.AwaitStatus(s, reader, http.StatusOK)

	send := func(key, method, path, body string) servicetest.Answer {
		t.Helper()
		request, err := http.NewRequest(method, s.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+key)
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("X-Audit-Reason", "because")

		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		a, err := servicetest.ReadAnswer(response)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}

	send(operator, "POST", "/v1/orders", servicetest.Order("o-1", "acme"))
	for key, want := range map[string]int{operator: http.StatusAccepted, reader: http.StatusForbidden} {
		if a := send(key, "POST", "/v1/transactions/o-1/redeliver", ""); a.HTTPStatus != want {
			t.Errorf("redeliver: got %d %s, want %d", a.HTTPStatus, a.Raw, want)
		}
	}

	var page struct {
		Items []struct{ Principal, Target, Reason, Outcome, Remote string }
	}
	a := send(operator, "GET", "/v1/audit", "")
	if err := json.Unmarshal([]byte(a.Raw), &page); err != nil || len(page.Items) != 2 {
		t.Fatalf("got %s (%v), want two records", a.Raw, err)
	}
	for _, item := range page.Items {
		want := map[string]string{"oncall": "done", "till": "refused"}[item.Principal]
		asRequested := item.Target == "o-1" && item.Reason == "because" && item.Remote == "127.0.0.1"
		if item.Outcome != want || !asRequested {
			t.Errorf("got the record %+v, want the outcome %q", item, want)
		}
	}

	out, err := servicetest.Command(t, append(env, "TXSVC_API_KEY="+operator,
		"TXSVC_NAMESERVERS="+strings.Join(e.Nameservers, ",")),
		"verify", "--url", s.URL, "--kind", "order.create=1", "--count", "20", "--linger", "1s", "--plain")
	if err != nil || strings.Contains(out, operator) {
		t.Errorf("verify with a key: got %s (%v)", out, err)
	}

	if out, err := servicetest.Command(t, env, "keys", "revoke", "till", "--database"); err != nil {
		t.Fatalf("keys revoke: %s (%v)", out, err)
	}
	e2e.AwaitStatus(s, reader, http.StatusUnauthorized)

	if out, err := servicetest.Command(t, env, "keys", "list", "--database"); err != nil ||
		!strings.Contains(out, "oncall") || strings.Contains(out, "till") {
		t.Errorf("keys list: got %s (%v)", out, err)
	}
	if out, err := servicetest.Command(t, nil, "keys", "list", "--database"); err == nil ||
		!strings.Contains(out, "TXSVC_DATABASE_URL is not set") {
		t.Errorf("without a database: got %s (%v)", out, err)
	}

	if strings.Contains(s.Log.String(), operator) || strings.Contains(s.Log.String(), reader) {
		t.Error("the log has a key")
	}
}

func TestKeysCommands(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keys.yaml")
	env := []string{"TXSVC_API_KEYS_FILE=" + file}
	for name, tc := range map[string]struct{ args, want string }{
		"no name": {"new --scope read", "--name"},
		"bad name": {
			"new --name a\tb --scope read",
			"--name must be 1 to 100 printable ASCII characters without spaces",
		},
		"no scope": {
			"new --name a",
			"--scope is required; the scopes are submit, read, read:payload, send, operate",
		},
		"unknown scope": {
			"new --name a --scope root",
			"--scope has an unknown scope; the scopes are submit, read, read:payload, send, operate",
		},
		"bad tenant": {
			"new --name a --scope read --tenant A/b",
			"--tenant must be 1 to 63 characters of a-z 0-9 . _ - and begin with a letter or a digit",
		},
		"bad expires": {
			"new --name a --scope read --expires soon",
			`--expires: "soon" is not a time like 90d, 2w or 12h`,
		},
		"past":         {"new --name a --scope read --expires=-1d", "--expires must be from 1m to 36500d"},
		"no old key":   {"new --name a --rotate", "there is no valid key named a to rotate"},
		"rotate other": {"new --name a --rotate --scope read", "omit --scope"},
		"nobody":       {"revoke nobody", "there is no key named nobody"},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := servicetest.Command(t, env, append([]string{"keys"}, strings.Split(tc.args, " ")...)...)
			if err == nil || !strings.Contains(out, tc.want) {
				t.Errorf("got %q (%v), want an error with %q", out, err, tc.want)
			}
		})
	}

	if out, err := servicetest.Command(t, nil, "keys", "list"); err == nil ||
		!strings.Contains(out, "TXSVC_API_KEYS_FILE") {
		t.Errorf("without a file: got %q (%v)", out, err)
	}

	const makers = 6
	var all sync.WaitGroup
	keys := make([]string, makers)
	for i := range makers {
		all.Go(func() {
			keys[i] = servicetest.NewKey(t, file, fmt.Sprint("k", i), "--scope", "read,submit", "--tenant", "acme")
		})
	}
	all.Wait()

	out, err := servicetest.Command(t, env, "keys", "list", "--json")
	var list []struct {
		Name, Tenant string
		HashPrefix   string `json:"hash_prefix"`
		Scopes       []string
	}
	listsAll := err == nil && json.Unmarshal([]byte(out), &list) == nil && len(list) == makers
	described := listsAll && len(list[0].HashPrefix) == 8 && len(list[0].Scopes) == 2
	if !described || list[0].Tenant != "acme" {
		t.Errorf("keys list --json: got %s (%v), want %d keys", out, err, makers)
	}

	out, err = servicetest.Command(t, env, "keys", "list")
	if err != nil || strings.Count(out, "\n") != makers+1 || !strings.Contains(out, "never") {
		t.Errorf("keys list: got %s (%v)", out, err)
	}

	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range keys {
		if strings.Contains(string(text), key) {
			t.Error("the file has a key, and not only its hash")
		}
	}

	if out, err := servicetest.Command(t, env, "keys", "new", "--name", "k1", "--scope", "read"); err == nil ||
		!strings.Contains(out, "--rotate") {
		t.Errorf("a second key of one name: got %s (%v)", out, err)
	}
}

package commands

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestSettingsAreRefused(t *testing.T) {
	t.Parallel()
	good := []string{
		"TXSVC_DATABASE_URL=postgres://x@127.0.0.1:1/x",
		"TXSVC_NAMESERVERS=127.0.0.1:1",
		"TXSVC_CONFIG=../../../internal/config/dev.yaml",
	}

	for name, tc := range map[string]struct {
		env  []string
		want string
	}{
		"no database": {[]string{"TXSVC_DATABASE_URL="}, "TXSVC_DATABASE_URL is not set"},
		"bad database": {
			[]string{"TXSVC_DATABASE_URL=postgres://u:hunter2@h:notaport/x"},
			"TXSVC_DATABASE_URL: the database URL is not valid: invalid port",
		},
		"no name server":  {[]string{"TXSVC_NAMESERVERS="}, "TXSVC_NAMESERVERS is not set"},
		"bad name server": {[]string{"TXSVC_NAMESERVERS=localhost"}, `"localhost" is not host:port`},
		"no config":       {[]string{"TXSVC_CONFIG="}, "TXSVC_CONFIG is not set"},
		"config missing":  {[]string{"TXSVC_CONFIG=no-such.yaml"}, "no-such.yaml"},
		"open to others":  {[]string{"TXSVC_LISTEN=0.0.0.0:0"}, "TXSVC_INSECURE=1"},
		"bad listen":      {[]string{"TXSVC_LISTEN=8080"}, "is not host:port"},
		"how to open": {
			[]string{"TXSVC_LISTEN=0.0.0.0:0"},
			"txsvc keys new --name my-client --scope submit --scope read",
		},
		"JWT of anybody": {[]string{"TXSVC_JWKS_URL=https://127.0.0.1/keys"}, "issuer and audience are required"},
		"JWKS in the open": {
			[]string{"TXSVC_JWKS_URL=http://login.example.com/keys", "TXSVC_JWT_ISSUER=i", "TXSVC_JWT_AUDIENCE=a"},
			"must begin with https://",
		},
		"issuer alone":   {[]string{"TXSVC_JWT_ISSUER=i"}, "need TXSVC_JWKS_URL"},
		"no TLS key":     {[]string{"TXSVC_TLS_CERT=c"}, "TXSVC_TLS_CERT and TXSVC_TLS_KEY must be set together"},
		"CA without TLS": {[]string{"TXSVC_TLS_CLIENT_CA=c"}, "TXSVC_TLS_CLIENT_CA needs TXSVC_TLS_CERT"},
		"TLS missing": {
			[]string{"TXSVC_TLS_CERT=no-such-cert", "TXSVC_TLS_KEY=no-such-key"},
			"open no-such-cert",
		},
		"keys missing": {[]string{"TXSVC_API_KEYS_FILE=no-such-keys"}, "TXSVC_API_KEYS_FILE: open no-such-keys"},
		"keys broken": {
			[]string{"TXSVC_API_KEYS_FILE=testdata/broken-keys.yaml"},
			"broken-keys.yaml:4: keys[0].scopes: has an unknown scope; the scopes are submit",
		},
		"bad transport":     {[]string{"TXSVC_ROCKETMQ_TRANSPORT=pigeon"}, "native"},
		"secret without id": {[]string{"TXSVC_ROCKETMQ_SECRET_KEY=hunter2"}, "must be set together"},
		"half a pair": {
			[]string{"TXSVC_ROCKETMQ_TLS_CERT=c"},
			"TXSVC_ROCKETMQ_TLS_CERT and TXSVC_ROCKETMQ_TLS_KEY must be set together",
		},
		"roots missing": {
			[]string{"TXSVC_ROCKETMQ_TLS_CA=no-such-ca"},
			"TXSVC_ROCKETMQ_TLS_CA, _CERT and _KEY: open no-such-ca",
		},
		"library over TLS": {
			[]string{"TXSVC_ROCKETMQ_TLS_CA=c", "TXSVC_ROCKETMQ_TRANSPORT=library"},
			"needs TXSVC_ROCKETMQ_TRANSPORT=native",
		},
		"bad level": {[]string{"TXSVC_LOG_LEVEL=loud"}, "debug"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := servicetest.Command(t, append(good, tc.env...), "serve")
			if err == nil || !strings.Contains(out, tc.want) {
				t.Errorf("got %q (%v), want an error with %q", out, err, tc.want)
			}
			if strings.Contains(out, "hunter2") {
				t.Errorf("a secret is printed: %s", out)
			}
		})
	}
}

func TestCheckConfig(t *testing.T) {
	t.Parallel()
	out, err := servicetest.Command(t, nil, "check-config", "../../../internal/config/dev.yaml")
	if err != nil || !strings.Contains(out, "order.create") || !strings.Contains(out, "/v1/payments") {
		t.Errorf("the shipped configuration: got %q (%v)", out, err)
	}

	bad := filepath.Join(t.TempDir(), "bad.yaml")
	text := "kinds:\n  a:\n    topic: t\n    local: {handler: no-such}\n  b:\n    topc: t\n"
	if err := os.WriteFile(bad, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err = servicetest.Command(t, nil, "check-config", bad)
	if err == nil || !strings.Contains(out, "bad.yaml:6:") {
		t.Errorf("a misspelt field: got %q (%v), want an error at line 6", out, err)
	}

	text = "kinds:\n  a:\n    topic: t\n    local: {handler: no-such}\n"
	if err := os.WriteFile(bad, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err = servicetest.Command(t, nil, "check-config", bad)
	if err == nil || !strings.Contains(out, `"no-such"`) {
		t.Errorf("an unknown handler: got %q (%v), want an error that names it", out, err)
	}
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	env := []string{"TXSVC_DATABASE_URL=" + stacktest.NewDatabase(t)}
	for _, step := range []struct {
		args []string
		want string
	}{
		{[]string{"migrate", "status"}, "missing"},
		{[]string{"migrate", "up"}, "applied"},
		{[]string{"migrate", "up"}, "applied"},
		{[]string{"migrate", "up", "--example"}, "orders"},
		{[]string{"migrate", "down", "--example"}, "missing"},
	} {
		out, err := servicetest.Command(t, env, step.args...)
		if err != nil || !strings.Contains(out, step.want) {
			t.Errorf("txsvc %s: got %q (%v), want %q in it", strings.Join(step.args, " "), out, err, step.want)
		}
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	if out, err := servicetest.Command(t, nil, "version"); err != nil || !strings.HasPrefix(out, "txsvc ") {
		t.Errorf("got %q (%v)", out, err)
	}
}

// TestGracefulStop: after SIGTERM, the service finishes the requests in flight,
// and accepts no new ones.
func TestGracefulStop(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	release := e.Hold("k")
	defer release()
	done := s.PostInBackground(e2e.SlowRequest("tx-1", "k"))
	await.Success(t, 10*time.Second, func() error {
		if s.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`) < 1 {
			return fmt.Errorf("no half message yet")
		}
		return nil
	})

	if err := s.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	await.Success(t, 10*time.Second, func() error {
		if _, err := s.Get("tx-1"); err == nil {
			return fmt.Errorf("still accepting")
		}
		return nil
	})

	release()
	if a := <-done; a.HTTPStatus != http.StatusCreated || a.State != "committed" {
		t.Errorf("got %d %s, want a committed transaction", a.HTTPStatus, a.Raw)
	}

	<-s.Done
	if !s.Cmd.ProcessState.Success() {
		t.Errorf("the service ended with %s", s.Cmd.ProcessState)
	}

	await.Success(t, 10*time.Second, func() error {
		if got := len(e.Visible()["tx-1"]); got != 1 {
			return fmt.Errorf("tx-1 is visible %d times, want 1", got)
		}
		return nil
	})
}

// TestFlagsOfTheDocuments: if a document uses a flag of a txsvc command, the
// command has this flag.
func TestFlagsOfTheDocuments(t *testing.T) {
	t.Parallel()
	documents, err := filepath.Glob("../../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}

	called := regexp.MustCompile(`txsvc (keys new|keys list|keys revoke|verify|tail|migrate up|migrate grants|` +
		`topics create|check-config|route accept|route gone|route back|route|tx get|tx list|tx redeliver|` +
		`tx commit|tx rollback|reconcile|doctor|sql|serve|dev)((?:[^\n` + "`" + `#]|\\\n)*)`)
	flag := regexp.MustCompile(`--[a-z][a-z-]+`)
	flags := map[string][]string{}
	for _, page := range append(documents, "../../../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range called.FindAllStringSubmatch(string(text), -1) {
			command := m[1]
			if command == "route" {
				command = "route show" // route alone means route show
			}
			flags[command] = append(flags[command], flag.FindAllString(m[2], -1)...)
		}
	}
	flags["verify"] = append(flags["verify"],
		flag.FindAllString(manual.Text(t, "../../../docs/faults.md#verify-your-own-stack"), -1)...)

	if len(flags) < 5 || len(flags["verify"]) < 20 {
		t.Errorf("got the flags %v, want those of at least 5 commands, and at least 20 of verify", flags)
	}

	for command, names := range flags {
		help, err := servicetest.Command(t, nil, append(strings.Fields(command), "--help")...)
		if err != nil {
			t.Errorf("txsvc %s --help: %v", command, err)
		}
		for _, name := range names {
			if !regexp.MustCompile(name + `\b`).MatchString(help) {
				t.Errorf("a document calls txsvc %s with %s, which it does not have", command, name)
			}
		}
	}
}

// TestTx runs the txsvc tx commands against a running service.
func TestTx(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	for i := range 3 {
		s.MustPost("/v1/orders", servicetest.Order(fmt.Sprint("tx-", i), "acme"), http.StatusCreated)
	}
	e.AwaitDelivered() // the second replica learns of deliveries only from the database

	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, file, "oncall", "--scope", "read,operate")
	env := []string{"TXSVC_URL=" + e.Start("TXSVC_API_KEYS_FILE="+file).Ready().URL, "TXSVC_API_KEY=" + key}

	for _, tc := range []struct{ args, want string }{
		{
			"tx list --kind order.create --limit 2",
			`^CREATED .* ID\n\S+Z +committed +delivered +order.create +acme +tx-2\n.* tx-1\n$`,
		},
		{"tx list --json --limit 0", `^\{"id":"tx-2",.*\n\{"id":"tx-1",.*\n\{"id":"tx-0",.*\n$`},
		{"tx get tx-1", `(?s)^id +tx-1\nkind +order.create\nstate +committed\n.*result +\{"order_id"`},
		{"tx get tx-1 --json", `^\{"id":"tx-1",.*"history":\[\]\}\n$`},
		{"tx redeliver tx-1 --reason looking", `(?s)^id +tx-1\n.*verdict +there\nthe message is there`},
	} {
		out, err := servicetest.Command(t, env, strings.Fields(tc.args)...)
		if err != nil || !regexp.MustCompile(tc.want).MatchString(out) {
			t.Errorf("txsvc %s: got %s (%v), want %s", tc.args, out, err, tc.want)
		}
	}

	for _, tc := range []struct {
		args, want string
		env        []string
	}{
		{"tx redeliver", "txsvc: give either the id of a transaction or --parked\n", env},
		{"tx redeliver tx-1 --dry-run", "txsvc: --dry-run, --kind and --topic need --parked\n", env},
		{"tx redeliver --parked", "txsvc: --parked needs --reason, for the audit record\n", env},
		{"tx get nobody", "txsvc: not_found: no transaction has this id\n", env},
		{
			"tx list --state gone",
			"txsvc: invalid_request: /state: must be one of prepared, committed, rolled_back\n",
			env,
		},
		{"tx get tx-1 --api-key wrong", "txsvc: unauthenticated: the key is not known\n", env},
		{"tx get tx-1 --dir " + t.TempDir(), "txsvc: set --url or TXSVC_URL", nil},
	} {
		out, err := servicetest.Command(t, tc.env, strings.Fields(tc.args)...)
		if err == nil || !strings.Contains(out, tc.want) {
			t.Errorf("txsvc %s: got %s (%v), want %s", tc.args, out, err, tc.want)
		}
	}
}

//go:build full || long

package api

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// planted maps a description to a secret value that the test gives to the
// service, and that must not leak.
type planted map[string]string

func (p planted) foundIn(text string) (found []string) {
	for what, value := range p {
		if strings.Contains(text, value) {
			found = append(found, what)
		}
	}
	return found
}

// secretKinds includes local transactions that fail with errors in which
// PostgreSQL quotes values: DETAIL, failed conversions, and RAISE.
const secretKinds = `
topics:
  %[1]s: {}
kinds:
  note: {topic: %[1]s, local: {handler: panics}}
  routed: {topic: %[1]s, selector: {type: panics}, local: {sql: "select 1"}}
  later: {topic: %[1]s, delivery: outbox, local: {sql: "select @payload"}}
  checked: {topic: %[1]s, schema: secret.json, local: {sql: "select 1"}}
  unique: {topic: %[1]s, local: {sql: "insert into vault (secret) values (@payload->>'secret')"}}
  short: {topic: %[1]s, local: {sql: "insert into vault (secret, note) values (@id, @payload->>'secret')"}}
  typed: {topic: %[1]s, local: {sql: "insert into vault (secret, n) values (@id, (@payload->>'secret')::bigint)"}}
  dated: {topic: %[1]s, local: {sql: "select (@local_arg->>0)::timestamptz"}}
  row: {topic: %[1]s, local: {sql: "insert into vault (secret, n, note) values (@payload->>'secret', -1, 'x')"}}
  raises: {topic: %[1]s, local: {sql: "select refuse(@payload->>'secret')"}}
`

// TestSecretsStayWhereTheyBelong: no log (even at level debug), metric,
// readiness check, error answer or last error of a row contains payloads,
// arguments, results, shard keys, properties, API keys or passwords. The test
// sends requests that succeed and requests that fail in many ways.
func TestSecretsStayWhereTheyBelong(t *testing.T) {
	t.Parallel()
	for _, transport := range e2e.Transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			stack, _ := stacktest.Lent(t, devstack.Options{BrokerConfig: servicetest.Impatient})
			e, postgres := servicetest.NewLentDatabaseEnv(t, stack.Nameservers())
			e.Transport = transport
			useMisbehavingBinary(e)

			e.Config = e.WriteConfig(fmt.Sprintf(secretKinds, e.Topic))
			if err := os.WriteFile(filepath.Join(filepath.Dir(e.Config), "secret.json"),
				[]byte(`{"properties": {"secret": {"const": 1}}}`), 0o600); err != nil {
				t.Fatal(err)
			}

			if _, err := e.DB.Exec(t.Context(), `
				CREATE TABLE vault (secret text UNIQUE, note varchar(3), n bigint CHECK (n > 0));
				CREATE FUNCTION refuse(text) RETURNS int LANGUAGE plpgsql
				AS $$ BEGIN RAISE 'not %', $1; END $$`); err != nil {
				t.Fatal(err)
			}

			s := &leakProbe{env: e, secrets: planted{
				"payload":             "PLANTED-payload",
				"local_arg":           "PLANTED-local",
				"selector_arg":        "PLANTED-selector",
				"shard key":           "PLANTED-shard",
				"property":            "PLANTED-property",
				"key of a message":    "PLANTED-message-key",
				"broker's access key": "PLANTED-access",
				"broker's secret key": "PLANTED-broker-secret",
				"wrong API key":       "PLANTED-wrong-key",
				"query":               "PLANTED-query",
				"header":              "PLANTED-header",
			}}

			file := filepath.Join(t.TempDir(), "keys.yaml")
			s.key = servicetest.NewKey(t, file, "secretive", "--scope", "submit", "--scope", "read", "--scope", "send",
				"--scope", "operate")
			s.secrets["API key"] = s.key

			_, rest, _ := strings.Cut(e.DatabaseURL, ":")
			_, rest, _ = strings.Cut(rest, ":")
			s.secrets["database's password"], _, _ = strings.Cut(rest, "@")

			s.Service = e.Start("TXSVC_API_KEYS_FILE="+file, "TXSVC_LOG_LEVEL=debug",
				"TXSVC_ROCKETMQ_ACCESS_KEY="+s.secrets["broker's access key"],
				"TXSVC_ROCKETMQ_SECRET_KEY="+s.secrets["broker's secret key"]).Ready()

			s.sendValid(http.StatusCreated)
			s.sendInvalid()

			if err := postgres.StopImmediate(t.Context()); err != nil {
				t.Fatal(err)
			}
			s.sendValid(http.StatusServiceUnavailable)
			s.assertNoLeaks()
			if err := postgres.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			s.Ready()

			stack.Broker(0).Kill()
			s.sendValid(http.StatusServiceUnavailable)
			s.post("later", "PLANTED-waits", ``, http.StatusCreated)
			await.Success(t, 30*time.Second, func() error { return s.checkLastError("PLANTED-waits") })
			s.assertNoLeaks()

			if err := stack.Broker(0).Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			s.Ready()
			await.True(t, servicetest.RecoverLimit, "nothing is pending", func() bool {
				return s.Metric(`txsvc_delivery_pending`) == 0
			})

			s.assertNoLeaks()
			s.Stop()
			s.assertNoLeaks()

			for _, want := range []string{
				`"level":"DEBUG"`, `"level":"ERROR"`, `panicked`, `"code":"rejected"`, `"status":503`,
			} {
				if !strings.Contains(s.Log.String(), want) {
					t.Errorf("the log has no %s: the test has not seen what it is for", want)
				}
			}
		})
	}
}

// leakProbe sends requests that contain the secrets, and searches the service's
// output for leaks.
type leakProbe struct {
	*servicetest.Service
	env     *servicetest.Env
	secrets planted
	key     string
	posts   int
}

// sendValid sends valid requests of each sort. status is the expected answer
// to a transaction that needs both the broker and the database.
func (s *leakProbe) sendValid(status int) {
	s.T.Helper()
	for _, kind := range []string{"note", "later"} {
		want := status
		if status != http.StatusCreated && kind == "later" {
			want = 0 // accept any status, because an outbox kind also succeeds without the broker
		}
		s.post(kind, "", ``, want)
	}

	for _, mode := range []string{"sync", "async", "oneway"} {
		s.do("POST", "/v1/messages", s.message(`"mode": "`+mode+`"`), 0)
	}

	s.do("POST", "/v1/routes/preview",
		`{"kind": "note", "shard_key": "PLANTED-shard", "payload": "PLANTED-payload", `+
			`"headers": {"X-Lane": "PLANTED-header"}}`, 0)
	s.do("GET", "/v1/transactions/nobody?secret=PLANTED-query", "", 0)
	s.do("GET", "/v1/kinds", "", http.StatusOK)
}

// sendInvalid sends requests that are refused or fail.
func (s *leakProbe) sendInvalid() {
	s.T.Helper()
	for range 2 {
		s.post("unique", "", ``, 0) // the second one violates a constraint, and DETAIL contains the value
	}
	for kind, status := range map[string]int{"checked": 400, "short": 422, "typed": 422, "dated": 422, "row": 422} {
		s.post(kind, "", ``, status)
	}
	s.post("raises", "", ``, http.StatusUnprocessableEntity)

	for _, how := range []string{"plan", "run", "result", "fails"} {
		s.do("POST", "/v1/transactions", strings.Replace(s.body("note", "", ``), `["PLANTED-local"]`, `"`+how+`"`, 1),
			http.StatusInternalServerError)
	}
	s.do("POST", "/v1/transactions", strings.Replace(s.body("routed", "", ``), `"PLANTED-shard"`, `"panics"`, 1),
		http.StatusInternalServerError)

	for _, body := range []string{
		`"PLANTED-payload"`,
		`{"payload": PLANTED-payload}`,
		`{"shard_key": "PLANTED-shard`,
		`{"kind": "note", "id": "PLANTED payload"}`,
		"{\"payload\": \"PLANTED-payload\xff\"}",
		s.body("note", "", `"tag": "PLANTED-property||"`),
		s.body("note", "", `"delay_level": "PLANTED-payload"`),
		`{"kind": "note", "shard_key": "PLANTED-shard\u0000", "payload": 1}`,
	} {
		s.do("POST", "/v1/transactions", body, http.StatusBadRequest)
	}

	s.do("POST", "/v1/messages", s.message(`"deliver_at": "PLANTED-payload"`), http.StatusBadRequest)
	s.do("POST", "/v1/messages", s.message(`"mode": "PLANTED-payload"`), http.StatusBadRequest)

	key := s.key
	for _, wrongKey := range []string{
		"PLANTED-wrong-key", "", "txsvc_PLANTED-wrong-key", "PLANTED.wrong-key.PLANTED-wrong-key",
	} {
		s.key = wrongKey
		s.post("note", "", ``, http.StatusUnauthorized)
	}
	s.key = key

	s.assertNoLeaks()
}

func (s *leakProbe) body(kind, id, more string) string {
	if more != "" {
		more += ", "
	}
	if id == "" {
		s.posts++
		id = fmt.Sprint("tx-", s.posts)
	}

	return fmt.Sprintf(`{%s"kind": %q, "id": %q, "shard_key": "PLANTED-shard", "local_arg": ["PLANTED-local"], "selector_arg": "PLANTED-selector",
		"keys": ["PLANTED-message-key"], "properties": {"p": "PLANTED-property"}, "payload": {"secret": "PLANTED-payload"}}`, more, kind, id)
}

func (s *leakProbe) message(more string) string {
	return fmt.Sprintf(`{%s, "topic": %q, "shard_key": "PLANTED-shard", "keys": ["PLANTED-message-key"], `+
		`"properties": {"p": "PLANTED-property"}, "body": "PLANTED-payload"}`, more, s.env.Topic)
}

func (s *leakProbe) post(kind, id, more string, status int) string {
	s.T.Helper()
	return s.do("POST", "/v1/transactions", s.body(kind, id, more), status)
}

// do sends a request, and expects this status (0: any). It fails the test if an
// error answer contains a secret.
func (s *leakProbe) do(method, path, body string, status int) string {
	s.T.Helper()
	request, err := http.NewRequest(method, s.URL+path, strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}
	request.Header = http.Header{
		"Content-Type":  {"application/json"},
		"Authorization": {"Bearer " + s.key},
		"X-Secret":      {"PLANTED-header"},
		"Cookie":        {"a=PLANTED-header"},
	}

	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err != nil || status != 0 && response.StatusCode != status {
		s.T.Errorf("%s %s %s: got %d %s (%v), want %d", method, path, body, response.StatusCode, answer, err, status)
	}

	// The text of a RAISE is meant for the client.
	if found := s.secrets.foundIn(string(answer)); response.StatusCode >= 400 && len(found) > 0 &&
		!strings.Contains(body, `"raises"`) {
		s.T.Errorf("%s %s %s: the answer tells %v: %s", method, path, body, found, answer)
	}
	return string(answer)
}

// assertNoLeaks fails the test if a secret is in the log, the metrics, the readiness
// checks, or the last error of a row.
func (s *leakProbe) assertNoLeaks() {
	s.T.Helper()
	for line := range strings.Lines(s.Log.String()) {
		if found := s.secrets.foundIn(line); len(found) > 0 {
			s.T.Errorf("the log tells %v: %.2000s", found, line)
		}
	}

	select {
	case <-s.Done:
		return
	default:
	}

	for _, path := range []string{"/metrics", "/readyz", "/v1/kinds"} {
		if found := s.secrets.foundIn(s.do("GET", path, "", 0)); len(found) > 0 {
			s.T.Errorf("%s tells %v", path, found)
		}
	}
}

// checkLastError returns an error until the row's last_error records a failed
// delivery. It fails the test if that text contains a secret.
func (s *leakProbe) checkLastError(id string) error {
	var why string
	if err := s.env.DB.QueryRow(s.T.Context(), `SELECT coalesce(last_error, '') FROM txsvc.transactions WHERE id = $1`,
		id).Scan(&why); err != nil || why == "" {
		return fmt.Errorf("the row %s says nothing of a failure (%w)", id, err)
	}

	if found := s.secrets.foundIn(why); len(found) > 0 {
		s.T.Errorf("the last error tells %v: %s", found, why)
	}
	return nil
}

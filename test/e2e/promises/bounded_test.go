package promises

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestBoundedUnderOverload: requests beyond the limit are refused at once, with
// the reason.
func TestBoundedUnderOverload(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.UseDeadlines()
	s := e.Start("TXSVC_MAX_IN_FLIGHT=1").Ready()

	release := e.Hold("k")
	defer release()
	done := s.PostInBackground(e2e.SlowRequest("tx-1", "k"))
	await.Success(t, 10*time.Second, func() error {
		if s.Metric(`txsvc_in_flight `) != 1 {
			return fmt.Errorf("not in flight yet")
		}
		return nil
	})

	s.Unavailable(servicetest.Order("", "other"), "overloaded")

	release()
	if a := <-done; a.HTTPStatus != http.StatusCreated {
		t.Errorf("got %d %s, want 201", a.HTTPStatus, a.Raw)
	}
	s.MustPost("/v1/orders", servicetest.Order("", "other"), http.StatusCreated)
}

// TestBoundedSizeOfRequests: before it commits, the service refuses JSON
// that is nested too deeply, numbers with too many digits, and results that are
// too large. A transaction whose stored result is too large can still be
// read.
func TestBoundedSizeOfRequests(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	if _, err := e.DB.Exec(t.Context(), `CREATE TABLE notes (id text PRIMARY KEY, doc jsonb)`); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  note: {topic: %[1]s, local: {sql: "insert into notes values (@id, @payload) returning doc"}}
  note.large: {topic: %[1]s, result_limit: 1MiB, local: {sql: "insert into notes values (@id, @payload) returning doc"}}
`, e.Topic))
	s := e.Start().Ready()

	post := func(kind, id, payload string, status int) servicetest.Answer {
		return s.MustPost("/v1/transactions",
			fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": %s}`, kind, id, payload), status)
	}

	deep := strings.Repeat("[", 9_999) + strings.Repeat("]", 9_999)
	numbers := "[" + strings.Repeat("1e131071,", 999) + "1]"
	long := `"` + strings.Repeat("x", 100_000) + `"`
	for payload, want := range map[string]string{
		deep:    `"message":"is nested more than 128 levels deep"`,
		numbers: `{"pointer":"/payload/0","message":"is a number with too many digits`,
		"[" + strings.Repeat("1e400,", 100_000) + "1]": "when they are written without exponents",
	} {
		if a := post("note", "bad", payload, http.StatusBadRequest); !strings.Contains(a.Raw, want) {
			t.Errorf("got %.400s, want %s", a.Raw, want)
		}
	}

	message := fmt.Sprintf(`{"topic": %q, "shard_key": "k", "body": %s}`, e.Topic, deep)
	if a := s.MustPost("/v1/messages", message, http.StatusBadRequest); !strings.Contains(a.Raw, `"pointer":"/body/0`) {
		t.Errorf("got %.200s, want an error in /body", a.Raw)
	}

	a := post("note", "long", long, http.StatusUnprocessableEntity)
	if !strings.Contains(a.Raw, "at most 65536 are allowed (result_limit); nothing was changed") ||
		!strings.Contains(a.Raw, `"final":false`) {
		t.Errorf("got %s", a.Raw)
	}
	if got, err := s.Get("long"); err != nil || got.State == "committed" {
		t.Errorf("got %s (%v), want nothing committed", got.Raw, err)
	}

	post("note.large", "large", long, http.StatusCreated)
	small := post("note", "small", `{"n": 1.5e300}`, http.StatusCreated)
	if got := len(small.Result); got < 300 || got > 400 {
		t.Errorf("the result has %d bytes: %s", got, small.Result)
	}

	if _, err := e.DB.Exec(t.Context(), `UPDATE txsvc.transactions SET result = $1::json WHERE id = 'small'`,
		`{"doc":`+deep+`}`); err != nil {
		t.Fatal(err)
	}
	response, err := http.Get(s.URL + "/v1/transactions/small")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusOK ||
		!strings.Contains(string(body), deep) {
		t.Errorf("GET of a deep result: %d %.300s (%v)", response.StatusCode, body, err)
	}

	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := len(e.Visible()); got != 2 {
			return fmt.Errorf("%d transactions are visible, want large and small", got)
		}
		return nil
	})
}

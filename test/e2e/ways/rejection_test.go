package ways

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/client"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRejectionReason: the reason of the failed check is in the answer, and in
// everything that shows the stored rejection after the check has changed.
func TestRejectionReason(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	const kinds = `
x-local: &local
  sql:
    - {check: "select 1 where @shard_key <> 'missing'", message: no such order, reason: no_such_order, final: false}
    - {check: "select 1 where @shard_key <> 'empty'", message: out of stock, reason: %[2]s}
    - {check: "select 1 where @shard_key <> 'plain'", message: refused}
kinds:
  half: {topic: %[1]s, local: *local}
  outbox: {topic: %[1]s, delivery: outbox, local: *local}
  batch: {topic: %[1]s, batch: true, local: *local}
  ordered: {topic: %[1]s, ordered: true, local: *local}
`
	const want = `"rejection":{"sqlstate":null,"constraint":null,"reason":"out_of_stock"}`
	submit := func(s *servicetest.Service) {
		for _, kind := range []string{"half", "outbox", "batch", "ordered"} {
			for shardKey, want := range map[string]string{
				"empty":   want + `,"final":true`,
				"missing": `"rejection":{"sqlstate":null,"constraint":null,"reason":"no_such_order"},"final":false`,
				"plain":   `"rejection":{"sqlstate":null,"constraint":null},"final":true`,
			} {
				body := fmt.Sprintf(`{"kind": %q, "id": "%[1]s-%[2]s", "shard_key": %[2]q, "payload": {}}`,
					kind, shardKey)
				a := s.MustPost("/v1/transactions", body, http.StatusUnprocessableEntity)
				if !strings.Contains(a.Raw, want) {
					t.Errorf("%s: got %s, want %s", body, a.Raw, want)
				}
			}
		}
	}

	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic, "out_of_stock"))
	s := e.Start().Ready()
	submit(s)
	s.Stop()

	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic, "renamed"))
	s = e.Start().Ready()
	submit(s)

	for _, path := range []string{"/v1/transactions/half-empty", "/v1/transactions?shard_key=empty&topic=" + e.Topic} {
		if _, got := s.Page(path); !strings.Contains(got, want) {
			t.Errorf("GET %s: got %s, want %s", path, got, want)
		}
	}

	out, err := servicetest.Command(t, nil, "tx", "get", "half-empty", "--url", s.URL)
	if err != nil || !strings.Contains(out, `"reason":"out_of_stock"`) {
		t.Errorf("tx get: got %s (%v), want the reason", out, err)
	}

	c, err := client.New(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Submit(t.Context(), client.TransactionRequest{
		Kind:     "half",
		ID:       "half-empty",
		ShardKey: "empty",
		Payload:  struct{}{},
	})
	if problem, ok := errors.AsType[*client.Problem](err); !ok || problem.Rejection.Reason != "out_of_stock" {
		t.Errorf("the Go client: got %v, want a problem with the reason", err)
	}
}

package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAccidentalRefusalIsNotStored: PostgreSQL may refuse a transaction because a
// sequence, a partition or a type is too small. The service must not store such
// a refusal as the answer of the id, so the same request commits after the
// repair. A refusal for a business reason is final.
func TestAccidentalRefusalIsNotStored(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	if _, err := e.DB.Exec(t.Context(), `
		CREATE SEQUENCE numbers MINVALUE 0 START 1 MAXVALUE 1; SELECT nextval('numbers');
		CREATE TABLE numbered (id text PRIMARY KEY, n bigint DEFAULT nextval('numbers'));
		CREATE TABLE months (id text, month text) PARTITION BY LIST (month);
		CREATE TABLE rates (n int PRIMARY KEY); INSERT INTO rates VALUES (0);
		CREATE TABLE typed (id text, n integer CONSTRAINT positive CHECK (n > 0))`); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  numbered: {topic: %[1]s, local: {sql: "insert into numbered (id) values (@id)"}}
  months: {topic: %[1]s, local: {sql: "insert into months values (@id, @payload->>'month')"}}
  rates: {topic: %[1]s, local: {sql: "select 100 / n from rates"}}
  typed: {topic: %[1]s, local: {sql: "insert into typed values (@id, (@payload->>'n')::bigint)"}}
`, e.Topic))
	s := e.Start().Ready()

	notFinal := false
	final := true
	tests := []struct {
		kind, payload string
		status        int
		final         *bool
		repair        string
	}{
		{"numbered", `{}`, http.StatusInternalServerError, nil, `ALTER SEQUENCE numbers MAXVALUE 1000`},
		{
			"months",
			`{"month": "2024-05"}`,
			http.StatusUnprocessableEntity,
			&notFinal,
			`CREATE TABLE may PARTITION OF months FOR VALUES IN ('2024-05')`,
		},
		{"rates", `{}`, http.StatusUnprocessableEntity, &notFinal, `UPDATE rates SET n = 4`},
		{
			"typed", `{"n": 3000000000}`, http.StatusUnprocessableEntity, &notFinal,
			`ALTER TABLE typed ALTER n TYPE bigint`,
		},
		{"typed", `{"n": -1}`, http.StatusUnprocessableEntity, &final, `ALTER TABLE typed DROP CONSTRAINT positive`},
	}
	for i, tc := range tests {
		body := fmt.Sprintf(`{"kind": %q, "id": "tx-%d", "shard_key": "k", "payload": %s}`, tc.kind, i, tc.payload)
		a := s.MustPost("/v1/transactions", body, tc.status)
		var problem struct{ Final *bool }
		err := json.Unmarshal([]byte(a.Raw), &problem)
		sameFinal := (problem.Final == nil) == (tc.final == nil) && (tc.final == nil || *problem.Final == *tc.final)
		if err != nil || !sameFinal {
			t.Errorf("%s: got %s (%v), want another final", body, a.Raw, err)
		}

		stored := http.StatusNotFound
		after := http.StatusCreated
		if tc.final == &final {
			stored = http.StatusOK
			after = http.StatusUnprocessableEntity
		}
		got, err := s.Get(fmt.Sprint("tx-", i))
		wrongStatus := got.HTTPStatus != stored && got.State != "rolled_back"
		wronglyStored := stored == http.StatusNotFound && got.HTTPStatus == http.StatusOK
		if err != nil || wrongStatus || wronglyStored {
			t.Errorf("%s: GET answers %d %s (%v), want %d", body, got.HTTPStatus, got.Raw, err, stored)
		}

		if _, err := e.DB.Exec(t.Context(), tc.repair); err != nil {
			t.Fatal(err)
		}
		again := s.MustPost("/v1/transactions", body, after)
		if again.HTTPStatus == http.StatusCreated && again.Replayed {
			t.Errorf("%s: got %s, want a transaction that was done now", body, again.Raw)
		}
	}

	if got := s.Metric(`txsvc_transactions_total{kind="typed",outcome="failed"}`) +
		s.Metric(`txsvc_transactions_total{kind="months",outcome="failed"}`); got != 2 {
		t.Errorf("%g failures are counted of the kinds typed and months, want 2", got)
	}
	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := len(e.Visible()); got != len(tests)-1 {
			return fmt.Errorf("%d transactions are visible, want %d", got, len(tests)-1)
		}
		return nil
	})
}

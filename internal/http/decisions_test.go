package http_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

// decisions returns an API whose fake service fails decisions about the ids
// "nobody", "late" and "away", and accepts all others. asked returns the
// decisions that the fake has received since the last call.
func decisions(t *testing.T) (h *harness, asked func() []string) {
	h = setup(t)
	var calls []string
	h.transactions.decide = func(who txn.Author, wait bool, d txn.DecisionRequest) txn.DecisionAnswer {
		calls = append(calls, fmt.Sprintf("%s %s %s wait=%t result=%s payload=%s",
			who.By, d.Decision, d.ID, wait, string(d.Result), string(d.Payload)))

		switch d.ID {
		case "nobody":
			return txn.DecisionAnswer{Err: txn.Errorf(txn.CodeNotFound, "no transaction has this id")}
		case "late":
			return txn.DecisionAnswer{
				Err: &txn.Error{
					Code:          txn.CodeConflict,
					Detail:        "the transaction was decided the other way: rolled_back",
					State:         txn.StateRolledBack,
					TransactionID: d.ID,
				},
			}
		case "away":
			return txn.DecisionAnswer{Err: txn.DatabaseUnavailable(nil, "the database did not answer")}
		}

		answer := delivered(txn.Request{ID: d.ID, Kind: "order.create", ShardKey: "acme"})
		if d.Decision == txn.DecisionRollback {
			answer.State = txn.StateRolledBack
			answer.Delivery = txn.DeliveryNone
		}
		return txn.DecisionAnswer{Transaction: answer}
	}

	return h, func() []string {
		defer func() { calls = nil }()
		return calls
	}
}

func TestDecide(t *testing.T) {
	h, asked := decisions(t)

	h.post("/v1/transactions/o%2F1/commit", `{"result":{"n":1},"payload":[2]}`).want(http.StatusOK)
	h.post("/v1/transactions/tx/commit?wait=delivered", `{"result":null,"payload":null}`).want(http.StatusOK)
	h.serve(httptest.NewRequest(http.MethodPost, "/v1/transactions/tx/rollback", nil)).want(http.StatusOK)
	h.post("/v1/transactions/tx/rollback", `{"result":null,"reason":"the participant is gone"}`).want(http.StatusOK)

	want := []string{
		`api commit o/1 wait=false result={"n":1} payload=[2]`, `api commit tx wait=true result= payload=`,
		`api rollback tx wait=false result= payload=`, `operator rollback tx wait=false result= payload=`,
	}
	if diff := cmp.Diff(asked(), want); diff != "" {
		t.Errorf("(-got +want)\n%s", diff)
	}

	a := h.post("/v1/transactions/late/commit", `{}`)
	a.problem(http.StatusConflict, "conflict")
	var p struct{ State string }
	if err := json.Unmarshal(a.Body.Bytes(), &p); err != nil || p.State != "rolled_back" {
		t.Errorf("got %s, want the state in the problem", a.Body)
	}

	h.post("/v1/transactions/nobody/rollback", `{}`).problem(http.StatusNotFound, "not_found")
	wantHeader(t, h.post("/v1/transactions/away/rollback", `{}`).want(http.StatusServiceUnavailable),
		"Retry-After", "2")
}

func TestDecideMany(t *testing.T) {
	h, asked := decisions(t)

	const body = `[{"id":"a","decision":"commit","result":7},{"decision":"rollback","id":"late"},` +
		`{"id":"b","decision":"rollback"}]`
	a := h.post("/v1/decisions?wait=delivered", body).want(http.StatusOK)

	var got struct {
		Items []struct {
			ID          string
			Transaction *struct{ State string }
			Problem     *struct{ Code, State string }
		}
	}
	if err := json.Unmarshal(a.Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}

	texts := make([]string, 0, len(got.Items))
	for _, item := range got.Items {
		if item.Problem != nil {
			texts = append(texts, item.ID+" "+item.Problem.Code+" "+item.Problem.State)
		} else {
			texts = append(texts, item.ID+" "+item.Transaction.State)
		}
	}
	if diff := cmp.Diff(texts, []string{"a committed", "late conflict rolled_back", "b rolled_back"}); diff != "" {
		t.Errorf("(-got +want)\n%s", diff)
	}

	if got := asked(); got[0] != `api commit a wait=true result=7 payload=` {
		t.Errorf("got %q", got)
	}

	most := `{"id":"x","decision":"commit"},`
	h.post("/v1/decisions", "["+strings.Repeat(most, 999)+strings.TrimSuffix(most, ",")+"]").want(http.StatusOK)
}

func TestDecisionsAreRefused(t *testing.T) {
	h, asked := decisions(t)
	one := `{"id":"x","decision":"commit"}`

	for _, tc := range []struct{ path, body, pointer, message string }{
		{"/v1/transactions/tx/commit", `[]`, "", "must be a JSON object"},
		{"/v1/transactions/tx/commit", `{"results":1}`, "/results", "is not a field of this request"},
		{"/v1/transactions/tx/commit", `{"reason":""}`, "/reason", "must have from 1 to 500 bytes"},
		{"/v1/transactions/tx/commit", `{"reason":7}`, "/reason", "must be a string"},
		{"/v1/transactions/tx/commit", `{"result":`, "/result", ""},
		{"/v1/transactions/tx/commit?wait=yes", `{}`, "", "the query parameter wait must be delivered"},
		{
			"/v1/transactions/tx/commit?wait=delivered;x",
			`{}`,
			"",
			"the query cannot be read: invalid semicolon separator in query",
		},
		{
			"/v1/transactions/tx/rollback?force=1",
			`{}`,
			"",
			`the query parameter "force" is not known here; known is wait`,
		},
		{"/v1/decisions", `{}`, "", "must be an array of decisions"},
		{"/v1/decisions", `[]`, "", "at least one decision is needed"},
		{"/v1/decisions", `[` + one + `,7]`, "/1", "must be an object"},
		{"/v1/decisions", `[` + one + `,{"id":"y"}]`, "/1/decision", "is required"},
		{"/v1/decisions", `[{"decision":"commit"}]`, "/0/id", "is required"},
		{
			"/v1/decisions",
			`[{"id":"a b","decision":"commit"}]`,
			"/0/id",
			"cannot be the id of a transaction: it has at most 255 printable ASCII characters, without spaces",
		},
		{"/v1/decisions", `[{"id":"y","decision":"maybe"}]`, "/0/decision", "must be commit or rollback"},
		{"/v1/decisions", `[{"id":"y","decision":"commit","payload":1}]`, "/0/payload", "is not a field of a decision"},
		{"/v1/decisions", "[" + strings.Repeat(one+",", 1000) + one + "]", "", "has more than 1000 decisions"},
	} {
		p := h.post(tc.path, tc.body).problem(http.StatusBadRequest, "invalid_request")
		pointsThere := len(p.Errors) == 1 && p.Errors[0].Pointer == tc.pointer
		if !pointsThere || tc.message != "" && p.Errors[0].Message != tc.message {
			t.Errorf("%s %.60s: got %+v, want %q at %q", tc.path, tc.body, p.Errors, tc.message, tc.pointer)
		}
	}

	h.post("/v1/transactions/%20/commit", `{}`).problem(http.StatusNotFound, "not_found")
	h.post("/v1/decisions", `[]`, "Content-Type", "text/plain").problem(http.StatusUnsupportedMediaType,
		"unsupported_media_type")

	if got := asked(); len(got) != 0 {
		t.Errorf("a request that was refused was carried out: %q", got)
	}
}

// TestPreparedIsAnswered: the answer about a prepared transaction has its
// expiry and the result of the last question to its participant.
func TestPreparedIsAnswered(t *testing.T) {
	h := setup(t)
	prepared := delivered(txn.Request{ID: "tx", Kind: "order.create", ShardKey: "acme"})
	prepared.State = txn.StatePrepared
	prepared.Delivery = txn.DeliveryNone
	prepared.Result = nil
	prepared.DecidedAt = time.Time{}
	prepared.DeliveredAt = time.Time{}
	prepared.ExpiresAt = prepared.CreatedAt.Add(time.Hour)
	prepared.PendingReason = "the participant did not answer in time"

	h.transactions.get = func(_ context.Context, _ string) (*txn.Transaction, error) { return prepared, nil }
	body := h.get("/v1/transactions/tx").want(http.StatusOK).Body.String()
	for _, part := range []string{
		`"state":"prepared"`,
		`"expires_at":"2024-05-17T10:30:00.104211Z"`,
		`{"code":"undecided","message":"the participant did not answer in time","rejection":null}`,
	} {
		if !strings.Contains(body, part) {
			t.Errorf("got %s, want %s in it", body, part)
		}
	}
}

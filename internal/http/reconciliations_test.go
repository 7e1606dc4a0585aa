package http_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// reconciler stands in for repair.Reconciler. Its zero value finds all
// messages in their queues.
type reconciler struct {
	reconcile func(
		ctx context.Context, q txn.Reconciliation, found func(txn.Finding), progress func(txn.Reconciled),
	) (txn.Reconciled, error)
	verdicts map[string]txn.Verdict // by id
	losses   []txn.Loss
	err      error // of Restore and Losses
}

func (f *reconciler) Reconcile(
	ctx context.Context, q txn.Reconciliation, found func(txn.Finding), progress func(txn.Reconciled),
) (txn.Reconciled, error) {
	if f.reconcile == nil {
		return txn.Reconciled{}, nil
	}
	return f.reconcile(ctx, q, found, progress)
}

func (f *reconciler) Restore(_ context.Context, id, _ string) (txn.Verdict, error) {
	if verdict, ok := f.verdicts[id]; ok {
		return verdict, f.err
	}
	return txn.VerdictThere, f.err
}

func (f *reconciler) Losses(context.Context) ([]txn.Loss, error) { return f.losses, f.err }

const (
	comparison = `{"since":"2030-01-31T12:00:00Z"}`
	repair     = `{"since":"2030-01-31T12:00:00Z","repair":true,"reason":"new disk"}`
)

var (
	lostAt      = time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	queueA3     = txn.Queue{Broker: "broker-a", ID: 3}
	groupsAhead = []txn.GroupAhead{
		{Group: "billing", Topic: "orders", Queue: queueA3, Offset: 90, TruncationOffset: 60},
		{Group: "secret", Topic: "payments", Queue: queueA3, Offset: 2, TruncationOffset: 1},
	}
)

const billingAhead = `"groups":[{"group":"billing","topic":"orders","queue":{"broker":"broker-a","id":3},` +
	`"offset":90,"cut":60}]`

// TestReconcileAsAKey: the key limits the rows and the groups, ids are those of
// its tenant, and only a repair leaves an audit record.
func TestReconcileAsAKey(t *testing.T) {
	h := setupKeyed(t)
	var asked []txn.Reconciliation
	h.reconciler.reconcile = func(
		_ context.Context, q txn.Reconciliation, found func(txn.Finding), progress func(txn.Reconciled),
	) (txn.Reconciled, error) {
		asked = append(asked, q)
		found(txn.Finding{
			Verdict:   txn.VerdictMissing,
			ID:        "acme/o-1",
			MessageID: "7F",
			Topic:     "orders",
			Queue:     queueA3,
			At:        lostAt,
		})
		progress(txn.Reconciled{Compared: 1, Missing: 1})
		return txn.Reconciled{
			Since:    lostAt,
			Until:    lostAt,
			Reached:  lostAt,
			Compared: 2,
			Missing:  1,
			Groups:   groupsAhead,
		}, nil
	}

	reader := h.key(access.Principal{
		Name:   "shop",
		Tenant: "acme",
		Kinds:  []string{"k"},
		Topics: []string{"orders"},
		Scopes: []access.Scope{access.ScopeRead},
	})

	const at = `"2030-01-31T12:00:00.000000Z"`
	const counts = `"pending":0,"missing":1,"without_body":0,"resent":0,"unsent":0,"doubled":0,"expired":0,` +
		`"unchecked":0,"unreadable":[],`
	want := `{"finding":{"verdict":"missing","id":"o-1","message_id":"7F","topic":"orders",` +
		`"queue":{"broker":"broker-a","id":3},"copies":0,"delivered_at":` + at + "}}\n" +
		`{"progress":{"whole":false,"since":null,"until":null,"reached":null,"compared":1,` + counts +
		`"groups":[]}}` + "\n" +
		`{"result":{"whole":false,"since":` + at + `,"until":` + at + `,"reached":` + at +
		`,"compared":2,` + counts + billingAhead + "}}\n"

	a := h.requestAs(reader, http.MethodPost, "/v1/reconciliations",
		`{"since":"2030-01-31T12:00:00Z","until":"2030-01-31T12:00:00Z","topic":"orders"}`).want(http.StatusOK)
	if diff := cmp.Diff(want, a.Body.String()); diff != "" {
		t.Errorf("the answer (-want +got):\n%s", diff)
	}

	operator := h.key(access.Principal{Name: "on-call", Scopes: []access.Scope{access.ScopeOperate}})
	h.requestAs(reader, http.MethodPost, "/v1/reconciliations", repair).problem(http.StatusForbidden, "forbidden")
	h.requestAs(operator, http.MethodPost, "/v1/reconciliations", comparison).problem(http.StatusForbidden, "forbidden")
	h.requestAs(operator, http.MethodPost, "/v1/reconciliations", repair).want(http.StatusOK)

	if diff := cmp.Diff([]txn.Reconciliation{
		{
			Since:  lostAt,
			Until:  lostAt,
			Topic:  "orders",
			Tenant: new("acme"),
			Kinds:  []string{"k"},
			Topics: []string{"orders"},
			By:     "shop",
		},
		{Since: lostAt, Repair: true, By: "on-call", Reason: "new disk"},
	}, asked); diff != "" {
		t.Errorf("asked for (-want +got):\n%s", diff)
	}

	var records []string
	for _, d := range h.audit.list {
		records = append(records, strings.Join([]string{
			d.Principal, d.Action, string(d.Filter), d.Reason, string(d.Outcome),
		}, "|"))
	}
	if diff := cmp.Diff([]string{
		"shop|POST /v1/reconciliations|||refused",
		`on-call|POST /v1/reconciliations|{"since":` + at + `}|new disk|done`,
	}, records); diff != "" {
		t.Errorf("the audit records (-want +got):\n%s", diff)
	}

	h.audit.err = errors.New("no database")
	h.requestAs(operator, http.MethodPost, "/v1/reconciliations", repair).problem(http.StatusServiceUnavailable,
		"database_unavailable")
	if len(asked) != 2 {
		t.Error("a repair ran without an audit record")
	}
}

// TestReconcileFails: an error before the first line is a problem document, and
// a later one is the last line.
func TestReconcileFails(t *testing.T) {
	h := setup(t)
	h.reconciler.reconcile = func(
		_ context.Context, q txn.Reconciliation, _ func(txn.Finding), progress func(txn.Reconciled),
	) (txn.Reconciled, error) {
		if q.Repair {
			progress(txn.Reconciled{})
		}
		return txn.Reconciled{}, errors.New("a private cause")
	}

	h.post("/v1/reconciliations", comparison).problem(http.StatusServiceUnavailable, "database_unavailable")

	body := h.post("/v1/reconciliations", repair).want(http.StatusOK).Body.String()
	lines := strings.Split(strings.TrimSpace(body), "\n")
	endsWithError := len(lines) == 2 && strings.HasPrefix(lines[1], `{"error":`) &&
		strings.Contains(lines[1], `"code":"database_unavailable"`)
	if !endsWithError || strings.Contains(lines[1], "private") {
		t.Errorf("got %q, want progress, and an error without its cause", lines)
	}

	if got := strings.Count(h.log.String(), "a private cause"); got != 2 ||
		h.audit.list[0].Outcome != access.OutcomeFailed {
		t.Errorf("got the cause %d times in the log and the outcome %s, want 2 and failed",
			got, h.audit.list[0].Outcome)
	}
}

func TestLosses(t *testing.T) {
	h := setupKeyed(t)
	key := h.key(access.Principal{Topics: []string{"orders"}, Scopes: []access.Scope{access.ScopeRead}})
	wantBody(t, h.requestAs(key, http.MethodGet, "/v1/losses", "").want(http.StatusOK), `{"items":[]}`)

	h.reconciler.losses = []txn.Loss{
		{
			Broker:      "broker-a",
			State:       txn.LossWaiting,
			NoticedAt:   lostAt,
			Missing:     40,
			WithoutBody: 2,
			EmptyStore:  true,
			Groups:      groupsAhead,
		},
	}
	wantBody(t, h.requestAs(key, http.MethodGet, "/v1/losses", "").want(http.StatusOK),
		`{"items":[{"broker":"broker-a","state":"waiting","noticed_at":"2030-01-31T12:00:00.000000Z",`+
			`"from":null,"until":null,"missing":40,"without_body":2,"empty_store":true,`+billingAhead+`}]}`)

	h.reconciler.err = errors.New("no answer")
	h.requestAs(key, http.MethodGet, "/v1/losses", "").problem(http.StatusServiceUnavailable, "database_unavailable")
}

// TestRedeliverDelivered: the answer says whether the brokers have the
// delivered messages of the transaction.
func TestRedeliverDelivered(t *testing.T) {
	h := setup(t)
	h.reconciler.verdicts = map[string]txn.Verdict{
		"lost":    txn.VerdictResent,
		"bare":    txn.VerdictWithoutBody,
		"pending": txn.VerdictResent,
	}
	h.transactions.redeliver = func(ids string) (*txn.Transaction, error) {
		id, further, several := strings.Cut(ids, "+")
		found := delivered(txn.Request{ID: id, Kind: "order.create", ShardKey: "acme"})
		if id == "pending" {
			found.Delivery = txn.DeliveryPending
		}
		if several {
			found.Further = []txn.Further{{ID: further, Delivery: txn.DeliveryDelivered}}
		}
		return found, nil
	}

	for ids, want := range map[string]string{
		"o-1":       "there",
		"lost":      "resent",
		"bare":      "without_body",
		"pending":   "",
		"o-1+lost":  "resent",
		"bare+lost": "without_body",
	} {
		a := h.post("/v1/transactions/"+ids+"/redeliver", ``).want(http.StatusAccepted)
		_, rest, _ := strings.Cut(a.Body.String(), `"verdict":"`)
		if got, _, _ := strings.Cut(rest, `"`); got != want {
			t.Errorf("%s: got the verdict %q, want %q", ids, got, want)
		}
	}

	h.reconciler.err = &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonUnreachable}
	a := h.post("/v1/transactions/o-1/redeliver", ``).want(http.StatusAccepted)
	if !strings.Contains(a.Body.String(), `"verdict":"unchecked"`) {
		t.Errorf("without a broker: got %s, want the verdict unchecked", a.Body)
	}

	h.reconciler.err = errors.New("no answer")
	h.post("/v1/transactions/o-1/redeliver", ``).problem(http.StatusServiceUnavailable, "database_unavailable")
}

func TestLossesBehindAProxy(t *testing.T) {
	h := setup(t)
	config := h.config()
	config.Registerer = prometheus.NewRegistry()
	config.Reconciler = nil
	h.handler = newHandler(t, config)

	h.get("/v1/losses").want(http.StatusOK)
	p := h.post("/v1/reconciliations", comparison).problem(http.StatusConflict, "conflict")
	if !strings.Contains(p.Detail, "behind a proxy") {
		t.Errorf("got %q, want the proxy named", p.Detail)
	}

	h.transactions.redeliver = func(id string) (*txn.Transaction, error) { return h.transactions.get(t.Context(), id) }
	a := h.post("/v1/transactions/o-1/redeliver", ``).want(http.StatusAccepted)
	if !strings.Contains(a.Body.String(), `"verdict":"unchecked"`) {
		t.Errorf("got %s, want the verdict unchecked", a.Body)
	}
}

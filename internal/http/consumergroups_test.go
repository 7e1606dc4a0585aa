package http_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/survey"
)

// partialSurvey has a stuck group in the topic orders, and a hidden one in payments.
type partialSurvey struct{}

func (partialSurvey) Report(isWanted func(string) bool) (report survey.Report) {
	if isWanted("orders") {
		report.Groups = append(report.Groups, survey.Group{
			Name: "billing", State: survey.StateStuck, Topics: []string{"orders"}, Consumers: 2,
			HasOffsets: true, Lag: 31, Oldest: time.Hour,
			Stall: survey.Stall{For: 3 * time.Minute, Topic: "orders", Broker: "a", Queue: 3, Offset: 7},
		})
	}
	if isWanted("payments") {
		report.Detail = "no right"
		report.Groups = append(report.Groups,
			survey.Group{Name: "hidden", State: survey.StateUnknown, Topics: []string{"payments"}, Detail: "no right"})
	}

	return report
}

func TestConsumerGroups(t *testing.T) {
	const billing = `{"group":"billing","state":"stuck","topics":["orders"],"consumers":2,"lag":31,"oldest_seconds":3600,` +
		`"stall":{"seconds":180,"topic":"orders","queue":{"broker":"a","id":3},"offset":7},"detail":null}`
	const hidden = `{"group":"hidden","state":"unknown","topics":["payments"],"consumers":0,"lag":null,` +
		`"oldest_seconds":null,"stall":null,"detail":"no right"}`

	wantBody(t, setup(t).get("/v1/consumer-groups").want(http.StatusOK),
		`{"groups":[`+billing+`,`+hidden+`],"complete":false,"detail":"no right"}`)

	h := setupKeyed(t)
	request := httptest.NewRequest(http.MethodGet, "/v1/consumer-groups", nil)
	request.Header.Set("Authorization",
		h.key(access.Principal{Scopes: []access.Scope{access.ScopeRead}, Topics: []string{"orders"}}))
	answer := httptest.NewRecorder()
	h.handler.ServeHTTP(answer, request)

	want := `{"groups":[` + billing + `],"complete":true,"detail":null}`
	if got := strings.TrimSpace(answer.Body.String()); got != want {
		t.Errorf("with a key for one topic: got %s, want %s", got, want)
	}
}

package ways

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestFixedTag: no request chooses the tag of a kind on a topic with tags, but
// a request that was stored with fixed_tag: false keeps its answer.
func TestFixedTag(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	const kinds = `
kinds:
  half: {topic: %[1]s, tag: placed, %[2]spath: /v1/orders, local: {sql: select 1}}
  outbox: {topic: %[1]s, tag: placed, %[2]sdelivery: outbox, local: {sql: select 1}}
  external: {topic: %[1]s, tag: placed, %[2]slocal: {external: {}}}
  untagged: {topic: %[1]s, %[2]slocal: {sql: select 1}}
  further:
    topic: %[1]s
    local: {sql: select 1}
    messages: [{topic: %[1]s, tag: /result/tag}, {topic: %[1]s, each: /result/all, tag: /item}]
`
	request := func(kind, id, fields string) string {
		return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": {}, %s}`, kind, id, fields)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic, "fixed_tag: false, "))
	s := e.Start().Ready()
	earlier := request("half", "earlier", `"tag": "paid"`)
	s.MustPost("/v1/transactions", earlier, http.StatusCreated)
	s.Stop()

	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic, ""))
	s = e.Start().Ready()
	if a := s.MustPost("/v1/transactions", earlier, http.StatusCreated); !a.Replayed {
		t.Errorf("got %s, want a replay", a.Raw)
	}

	const placed = `/tag: must be left out: messages of this kind always have the tag "placed" (fixed_tag)`
	for _, tt := range []struct{ path, body, want string }{
		{"/v1/orders", `{"shard_key": "k", "payload": {}, "tag": "paid"}`, placed},
		{"/v1/transactions", request("half", "half", `"tag": "paid"`), placed},
		{"/v1/transactions", request("outbox", "outbox", `"tag": "paid"`), placed},
		{"/v1/transactions", request("external", "external", `"tag": "paid"`), placed},
		{
			"/v1/transactions",
			request("untagged", "untagged", `"tag": "paid"`),
			"/tag: must be left out: messages of this kind have no tag",
		},
		{"/v1/transactions", request("half", "half", `"properties": {"TAGS": "paid"}`), "/properties/TAGS"},
		{"/v1/transactions", request("half", "half", `"properties": {"a": "b\u0002TAGS\u0001paid"}`), "/properties/a"},
		{"/v1/transactions", request("half", "half", `"keys": ["b\u0002TAGS\u0001paid"]`), "/keys/0"},
	} {
		a := s.MustPost(tt.path, tt.body, http.StatusBadRequest)
		if !strings.HasPrefix(a.Detail, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.body, a.Detail, tt.want)
		}
	}

	// The refusals have not used up the ids.
	s.MustPost("/v1/transactions", request("half", "half", `"tag": "placed"`), http.StatusCreated)
	s.MustPost("/v1/transactions", request("outbox", "outbox", `"tag": null`), http.StatusCreated)
	s.MustPost("/v1/transactions", request("untagged", "untagged", `"tag": ""`), http.StatusCreated)

	for id, want := range map[string]string{"earlier": "paid", "half": "placed", "outbox": "placed", "untagged": ""} {
		s.AwaitDelivery(id)
		message := e.AwaitOneMessage(id)
		if got := message.Properties.Get(remoting.PropTags); got != want {
			t.Errorf("%s: got the tag %q, want %q", id, got, want)
		}
	}
}

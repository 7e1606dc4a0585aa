package ways

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

type labels struct {
	Tag        string            `json:"tag,omitempty"`
	Properties map[string]string `json:"properties,omitempty"`
}

// addTo adds the labels to a JSON object.
func (l labels) addTo(t *testing.T, object string) string {
	t.Helper()
	all := make(map[string]json.RawMessage)
	if err := json.Unmarshal([]byte(object), &all); err != nil {
		t.Fatal(err)
	}

	own, err := json.Marshal(l)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(own, &all); err != nil {
		t.Fatal(err)
	}

	text, err := json.Marshal(all)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// fields returns a JSON object without its braces.
func fields(object string) string { return object[1 : len(object)-1] }

// oddLabels returns labels with values that careless code would change.
func oddLabels() []labels {
	return []labels{
		{"ü 東京", map[string]string{"Größe": "groß", "emoji": "👩‍👩‍👧‍👦", "東京": "日本"}},
		{
			"created",
			map[string]string{
				"json":   `{"a": "b\\", "c": [1]}`,
				"lines":  "a\nb\r\n\tc",
				"quotes": `'"` + "`",
				"spaces": "  a  ",
			},
		},
		{
			"a|b",
			map[string]string{
				"html":      "<b>&amp;</b>",
				"controls":  "\x03\x1f\x7f",
				"private":   "\ue000\ufffd",
				"combining": "e\u0301",
				"rtl":       "\u202eabc",
			},
		},
		{
			"",
			map[string]string{
				"with space": "=",
				"a=b":        "c&d",
				"%41":        "%42",
				"-":          ".",
				"_":          "0",
				"null":       "null",
				"true":       "true",
			},
		},
		{"long", map[string]string{"long": strings.Repeat("langer Wert – ", 1800), "n": "1"}}, // 28.8 KB
		{"", nil},
	}
}

// TestPropertiesSurvive: consumers get the client's properties unchanged, on
// each path of delivery.
func TestPropertiesSurvive(t *testing.T) {
	t.Parallel()
	e, s := startWithFreeTags(t)

	want := make(map[string]labels) // by message id
	for _, l := range oddLabels() {
		for i, id := range sendEveryWay(e, s, l) {
			want[id] = l
			if i == 0 && l.Tag == "" {
				want[id] = labels{"created", l.Properties} // the tag is that of the kind
			}
		}
	}

	for id, copies := range e2e.AwaitMessages(e, len(want)) {
		got := labels{Tag: copies[0].Properties.Get("TAGS")}
		for _, p := range copies[0].Properties {
			if _, given := want[id].Properties[p.Name]; given {
				if got.Properties == nil {
					got.Properties = make(map[string]string)
				}
				got.Properties[p.Name] = p.Value
			}
		}
		if diff := cmp.Diff(want[id], got); diff != "" {
			t.Errorf("message %s, TX_ID %q (-want +got):\n%s", id, copies[0].Properties.Get("TX_ID"), diff)
		}
	}
}

// startWithFreeTags starts a service whose orders may choose their tag.
func startWithFreeTags(t *testing.T) (*servicetest.Env, *servicetest.Service) {
	t.Helper()

	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(
		"kinds: {order.create: {path: /v1/orders, topic: %s, tag: created, fixed_tag: false, local: {handler: orders}}}",
		e.Topic))

	return e, e.Start().Ready()
}

// sendEveryWay sends a transaction and then a message in each mode, all with
// these labels, and returns their ids.
func sendEveryWay(e *servicetest.Env, s *servicetest.Service, l labels) []string {
	e.T.Helper()
	key := "k-" + l.Tag
	ids := []string{s.MustPost("/v1/orders", l.addTo(e.T, servicetest.Order("", key)), http.StatusCreated).MessageID}

	single := fields(l.addTo(e.T, `{"body": 1}`))
	for _, request := range []struct {
		fields string
		status int
	}{
		{single, http.StatusCreated},
		{`"batch": [{` + single + `}, ` + l.addTo(e.T, `{"body_base64": "AA=="}`) + `]`, http.StatusCreated},
		{`"delay_level": 1, ` + single, http.StatusCreated},
		{`"deliver_at": "2001-01-01T00:00:00Z", ` + single, http.StatusCreated},
		{`"mode": "async", ` + single, http.StatusAccepted},
		{`"mode": "oneway", ` + single, http.StatusAccepted},
	} {
		ids = append(ids, e2e.MustSendMessage(e, s, key, request.fields, request.status).MessageIDs...)
	}
	return ids
}

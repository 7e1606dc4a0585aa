package ways

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sort"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const someTrace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// offer is a message that a test offers to each way in.
type offer struct {
	key, tag, k, p string // the shard key, the tag, a key, and the value of the property p
	body           int    // bytes
}

// offerer offers messages to a service, and counts those that have to become visible.
type offerer struct {
	*servicetest.Env
	s        *servicetest.Service
	accepted int
}

// offer reports whether a way accepts the message. Any other answer than a
// refusal fails the test.
func (w *offerer) offer(way string, o offer) bool {
	w.T.Helper()
	body := `"` + strings.Repeat("x", o.body) + `"`
	if way == "sql" {
		return w.publishWith("", someTrace,
			`$1, $2, tag => $3, keys => ARRAY[$4], properties => jsonb_build_object('p', $5::text)`,
			o.key, body, o.tag, o.k, o.p)
	}

	fields := map[string]any{
		"shard_key":  o.key,
		"tag":        o.tag,
		"keys":       []string{o.k},
		"properties": map[string]string{"p": o.p},
	}
	path := "/v1/transactions"
	messages := 1
	switch way {
	case "sync", "async", "oneway":
		path = "/v1/messages"
		fields["topic"] = w.Topic
		fields["mode"] = way
		fields["body"] = json.RawMessage(body)
	case "further":
		payload := map[string]any{"key": o.key, "tag": o.tag, "k": o.k, "p": o.p, "body": json.RawMessage(body)}
		fields = map[string]any{"kind": way, "shard_key": "k", "payload": payload}
		messages = 2
	default:
		fields["kind"] = way
		fields["payload"] = json.RawMessage(body)
	}

	request, err := json.Marshal(fields)
	if err != nil {
		w.T.Fatal(err)
	}

	a, err := w.s.Post(path, string(request))
	switch {
	case err == nil && (a.HTTPStatus == http.StatusBadRequest || a.HTTPStatus == http.StatusRequestEntityTooLarge):
		return false
	case err != nil || a.HTTPStatus > http.StatusAccepted:
		w.T.Fatalf("%s, %.60q: got %d %.500s, %v, want it accepted or refused", way, request, a.HTTPStatus, a.Raw, err)
	case way == "external":
		if a, err = w.s.Post("/v1/transactions/"+a.ID+"/commit", `{}`); err != nil || a.State != "committed" {
			w.T.Fatalf("got %.500s, %v, want it committed", a.Raw, err)
		}
	}

	w.accepted += messages
	return true
}

// publishWith calls txsvc.publish in a session with a parent and a trace
// context, and reports whether the message is accepted.
func (w *offerer) publishWith(parent, trace, arguments string, args ...any) bool {
	w.T.Helper()
	ctx := w.T.Context()
	err := pgx.BeginFunc(ctx, w.DB, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `SELECT set_config('txsvc.parent', $1, true), set_config('txsvc.traceparent', $2, true)`,
			parent, trace)
		if err == nil {
			_, err = tx.Exec(ctx, `SELECT txsvc.publish('`+w.Topic+`', `+arguments+`)`, args...)
		}
		return err
	})

	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(refused.Code, "TX02") {
		return false
	}
	if err != nil {
		w.T.Fatal(err)
	}

	w.accepted++
	return true
}

// offerExtremes offers odd and large messages to each way, and waits until all
// accepted ones are visible.
func (w *offerer) offerExtremes(proxied bool) {
	w.T.Helper()
	for _, way := range []string{"half", "outbox", "external", "further", "sql", "sync", "async", "oneway"} {
		for _, tc := range []struct {
			offer
			direct, proxied bool
		}{
			{offer{strings.Repeat("🚚", 255), strings.Repeat("t", 127), "k", " ", 1}, true, true},
			{offer{" ", "\u00a0", "\u3000", "\u2028\ufeff", 1}, true, true},
			{offer{"k", "a|b", "k", "p", 1}, true, false},
			{offer{"k", "\u3000", "k", "p", 1}, true, false},
			{offer{"k\n", "t", "k", "p", 1}, true, false},
			{offer{"k", "t", "k\x7f", "p", 1}, true, false},
			{offer{"k", "t", "k", "\u0085", 1}, true, false},
			{offer{"k", "t", "k", "\x02", 1}, false, false},
		} {
			want := tc.direct
			if proxied {
				want = tc.proxied
			}
			if got := w.offer(way, tc.offer); got != want {
				w.T.Errorf("%s, %+q: accepted: %t, want %t", way, []string{tc.key, tc.tag, tc.k, tc.p}, got, want)
			}
		}

		o := offer{key: "k", tag: "t", k: "k", body: 1}
		maxProperty := sort.Search(32<<10, func(n int) bool {
			o.p = strings.Repeat("x", n+1)
			return !w.offer(way, o)
		})
		if maxProperty < 16_000 {
			w.T.Errorf("%s accepts a property of %d bytes at most", way, maxProperty)
		}

		if way == "external" || way == "async" || way == "oneway" { // they have the limit of half and sync
			continue
		}

		// Shard key, tag, key and property count 7 bytes beside the value, and
		// the body has two quotes.
		o.p = strings.Repeat("x", maxProperty)
		o.body = txn.MaxMessageSize - maxProperty - 7 - 2
		if way == "further" { // the payload also has the fields of the further message
			o.body -= 100
		}
		sentLater := way == "outbox" || way == "further" || way == "sql"
		if sentLater || way == "half" && proxied {
			o.body -= 2048
		}

		if !w.offer(way, o) {
			w.T.Errorf("%s refuses the largest message", way)
		}

		o.body++
		if way != "further" && w.offer(way, o) {
			w.T.Errorf("%s accepts one byte more than the largest message", way)
		}
	}

	w.offerSettings(proxied)
	e2e.AwaitMessages(w.Env, w.accepted)
}

// offerSettings publishes messages of one ordered key with odd settings of the
// session.
func (w *offerer) offerSettings(proxied bool) {
	w.T.Helper()
	for _, tc := range []struct {
		parent, trace string
		want          bool
	}{
		{"", "00-\x02", true},
		{"", "00-\n", true},
		{"", strings.Repeat("0", 40_000), true},
		{"order 7, größe", someTrace, true},
		{"a\tb", "", !proxied},
		{"a\x01b", "", false},
		{strings.Repeat("p", 40_000), "", false},
	} {
		if got := w.publishWith(tc.parent, tc.trace, `'settings', 'x'`); got != tc.want {
			w.T.Errorf("parent %.20q, trace context %.20q: accepted: %t, want %t", tc.parent, tc.trace, got, tc.want)
		}
	}

	w.publishWith("", "", `'settings', 'last'`)
}

// TestAcceptedIsVisible: all ways in accept the same messages, and each
// accepted message becomes visible.
func TestAcceptedIsVisible(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.KindsOfEachWay, e.Topic))
	w := offerer{Env: e, s: e.Start().Ready()}
	e.AwaitTopic()

	w.offerExtremes(false)
}

package published_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/strictjson"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestPublishAgrees: txsvc.publish accepts the same messages as the definition
// in package txn, and names a field that the definition names too. This holds
// with and without a proxy, and in a database whose texts are not UTF-8.
func TestPublishAgrees(t *testing.T) {
	t.Parallel()
	latin := []rune("|* \t\n\v\f\r\x01\x02\x03\x1f\x7f\u0080\u0085\u009f\u00a0üÂ./\\'~")
	all := append([]rune("\u1680\u180e\u2003\u2007\u200b\u2028\u202f\u205f\u3000\ufeff\ufffd東🚚"), latin...)
	for name, tc := range map[string]struct {
		database string
		odd      []rune
		n        int
	}{
		"UTF8":   {"encoding 'UTF8'", all, 2000},
		"LATIN1": {"encoding 'LATIN1' locale 'C'", latin, 600},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.NewAt(t, stacktest.NewDatabaseLike(t, tc.database))
			if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{
				{Name: "direct", Ordered: true}, {Name: "proxied", Proxied: true},
			}); err != nil {
				t.Fatal(err)
			}

			seed := rand.Uint64()
			g := generator{rand.New(rand.NewPCG(seed, 0)), tc.odd}
			accepted := make(map[string]int)
			for i := range tc.n {
				c := g.call()
				want := c.states()
				got, trace := c.publish(e)
				wronglyAccepted := got == "" && len(want) > 0
				wronglyRefused := got != "" && !slices.Contains(want, got)
				if wronglyAccepted || wronglyRefused {
					t.Fatalf("seed %d, call %d: got the SQLSTATE %q, want one of %q, for %s", seed, i, got, want, c)
				}
				if got != "" {
					continue
				}

				accepted[c.Topic]++
				if want := txn.CarriedTrace(c.Traceparent); trace != want {
					t.Fatalf("seed %d, call %d: got the trace context %q, want %q", seed, i, trace, want)
				}
			}

			for _, topic := range []string{"direct", "proxied"} {
				if got := accepted[topic]; got < tc.n/20 || got > tc.n*9/20 {
					t.Errorf("%s: %d of about %d calls were accepted, want many of both sorts", topic, got, tc.n/2)
				}
			}
		})
	}
}

// call is a call of txsvc.publish, with the settings of its session.
type call struct {
	txn.Message
	tenant string
}

func (c *call) String() string {
	return fmt.Sprintf("topic %s, tenant %q, id %.40q, shard key %.40q, tag %.40q, keys %.40q, "+
		"properties %.40q, parent %.40q, %d bytes of body",
		c.Topic, c.tenant, c.TxID, c.ShardKey, c.Tag, c.Keys, c.Properties, c.Parent, len(c.Body))
}

// states returns the SQLSTATEs of all mistakes that the definition finds.
func (c *call) states() (states []string) {
	v := c.Check(txn.AfterCommitLimits())
	if c.Topic == "proxied" && len(v.Errors) == 0 && !v.TooLarge() {
		sent := c.Message
		if sent.TxID == "" {
			sent.TxID = strings.Repeat("0", 32)
		}
		sent.TxID = txn.FullID(c.tenant, sent.TxID)
		v.Errors = sent.CheckProxied()
	}

	// The definition stops at a message that is too large, and txsvc.publish
	// may find another mistake first.
	if v.TooLarge() || len(v.Errors) == 1 && strings.Contains(v.Errors[0].Message, "bytes together") {
		return slices.AppendSeq([]string{"TX026"}, maps.Values(stateOfField))
	}

	for _, wrong := range v.Errors {
		states = append(states, stateOfField[strings.Split(wrong.Pointer, "/")[1]])
	}
	return states
}

var stateOfField = map[string]string{
	"shard_key":  "TX021",
	"body":       "TX022",
	"tag":        "TX023",
	"keys":       "TX024",
	"properties": "TX025",
	"id":         "TX027",
	"parent":     "TX027",
}

// publish makes the call, and rolls it back. It returns the SQLSTATE of a
// refusal, or else the trace context that was stored.
func (c *call) publish(e *pgtest.Env) (state, trace string) {
	e.T.Helper()
	ctx := e.T.Context()
	tx, err := e.Pool.Begin(ctx)
	if err != nil {
		e.T.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()

	var properties []byte
	if c.Properties != nil {
		properties, _ = json.Marshal(c.Properties) // never fails for strings
	}
	_, err = tx.Exec(ctx, `SELECT set_config('txsvc.tenant', $1, true), set_config('txsvc.parent', $2, true),
			set_config('txsvc.traceparent', $3, true)`,
		c.tenant, c.Parent, c.Traceparent)
	if err != nil {
		e.T.Fatal(err)
	}

	_, err = tx.Exec(ctx, `SELECT txsvc.publish($1, $2, convert_to(repeat('x', $3), 'UTF8'), nullif($4, ''),
		$5, $6, id => nullif($7, ''))`,
		c.Topic, c.ShardKey, len(c.Body), c.Tag, c.Keys, properties, c.TxID)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code, ""
	}
	if err == nil {
		err = tx.QueryRow(ctx, `SELECT coalesce(traceparent, '') FROM txsvc.published`).Scan(&trace)
	}
	if err != nil {
		e.T.Fatal(err)
	}

	return "", trace
}

// generator makes calls. Most have at most one odd field, and many are within
// one byte of a limit.
type generator struct {
	*rand.Rand
	odd []rune
}

func (g generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// text returns an ordinary text, or rarely one with odd characters, or one
// whose length is near the limit.
func (g generator) text(limit int) string {
	odd := func() string { return string(g.odd[g.IntN(len(g.odd))]) }
	switch g.IntN(40) {
	case 0:
		return odd()
	case 1:
		return odd() + "a"
	case 2:
		return "a" + odd()
	case 3:
		return "a" + odd() + "b"
	case 4:
		return []string{"", "*", ".", "..", "a||b", "a|b", "|"}[g.IntN(7)]
	case 5:
		return strings.Repeat("a", limit-1+g.IntN(3))
	case 6:
		return strings.Repeat("ü", limit/(1+g.IntN(2))+g.IntN(2))
	default:
		return fmt.Sprint("text-", g.IntN(1000))
	}
}

var largestBody = make([]byte, txn.MaxMessageSize)

func (g generator) call() *call {
	c := &call{
		Message: txn.Message{
			Topic:    []string{"direct", "proxied"}[g.IntN(2)],
			Kind:     txn.PublishKind,
			ShardKey: g.text(255),
			Body:     largestBody[:g.IntN(50)],
		},
	}

	for field, limit := range []int{127, 255, 319, 255} {
		if g.oneIn(2) {
			*[]*string{&c.Tag, &c.TxID, &c.Parent, &c.Traceparent}[field] = g.text(limit)
		}
	}
	if g.oneIn(3) {
		c.tenant = "acme"
	}
	for range g.IntN(3) {
		c.Keys = append(c.Keys, g.text(100))
	}
	if g.oneIn(2) {
		c.Properties = map[string]string{g.text(100): g.text(100)}
		g.addProperties(c)
	}
	if g.oneIn(100) {
		g.nearLimit(c, len(largestBody), func(n int) { c.Body = largestBody[:n] })
	}

	return c
}

func (g generator) addProperties(c *call) {
	names, prefixes := txn.ReservedNames()
	switch g.IntN(10) {
	case 0:
		name := slices.Concat(names, prefixes)[g.IntN(len(names)+len(prefixes))]
		c.Properties[[]string{name, name + "x", "x" + name, strings.ToLower(name)}[g.IntN(4)]] = "x"
	case 1:
		for i := range 122 + g.IntN(4) {
			c.Properties[fmt.Sprint(i)] = "x"
		}
	case 2:
		g.nearLimit(c, 1<<15, func(n int) {
			c.Properties["long"] = strings.Repeat("ü", n/2) + strings.Repeat("a", n%2)
		})
	case 3:
		keys := c.Keys
		g.nearLimit(c, 1<<15, func(n int) { c.Keys = slices.Concat(keys, []string{strings.Repeat("a", n)}) })
	}
}

// nearLimit gives a field the largest size that the definition accepts, or one
// byte more.
func (g generator) nearLimit(c *call, most int, resize func(n int)) {
	low := 1
	high := most
	for low+1 < high {
		middle := (low + high) / 2
		resize(middle)
		if len(c.states()) == 0 {
			low = middle
		} else {
			high = middle
		}
	}
	resize(low + g.IntN(2))
}

// TestSelectorArgLimits: txsvc.publish has the limits of the Go code, for the
// text that the service reads.
func TestSelectorArgLimits(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	for name, of := range map[string]func(more int) string{
		"string": func(more int) string {
			return `"` + strings.Repeat("ü", txn.MaxSelectorArgSize/2-1) + strings.Repeat("a", more) + `"`
		},
		"exponent": func(more int) string { return fmt.Sprint("1e", txn.MaxSelectorArgSize-1+more) },
		"numbers":  func(more int) string { return "[" + strings.Repeat("1,", txn.MaxSelectorArgSize/3-1+more) + "1]" },
		"depth": func(more int) string {
			return strings.Repeat("[", strictjson.MaxDepth+more) + "1" + strings.Repeat("]", strictjson.MaxDepth+more)
		},
	} {
		const call = `SELECT txsvc.publish('plain', 'k', 'x', selector_arg => $1::text::jsonb)`
		e.Exec(call, of(0))
		_, err := e.Side.Exec(t.Context(), call, of(1))
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "TX029" {
			t.Errorf("%s beyond the limit: got %v, want TX029", name, err)
		}
	}

	for _, p := range take(e, "plain") {
		m := txn.FurtherMessage{ShardKey: "k", Body: []byte("x"), SelectorArg: p.SelectorArg}
		if wrong := m.Check(nil); len(wrong) > 0 {
			t.Errorf("got %v for an argument that txsvc.publish has accepted", wrong)
		}
		m.SelectorArg = append(m.SelectorArg, make([]byte, txn.MaxSelectorArgSize)...)
		if len(m.Check(nil)) == 0 {
			t.Error("a further message with too large an argument is accepted")
		}
	}
}

// TestUnreadableText: a character that UTF-8 lacks is refused, because the
// service could read no message of the topic any more.
func TestUnreadableText(t *testing.T) {
	t.Parallel()
	e := pgtest.NewAt(t, stacktest.NewDatabaseLike(t, "encoding 'WIN1252' locale 'C'"))
	if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{{Name: "plain"}}); err != nil {
		t.Fatal(err)
	}
	for _, arguments := range []string{
		`chr(129), 'x'`,
		`'k', 'x', tag => chr(129)`,
		`'k', 'x', selector_arg => to_jsonb(chr(129))`,
	} {
		_, err := e.Pool.Exec(t.Context(), `SELECT txsvc.publish('plain', `+arguments+`)`)
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "22P05" {
			t.Errorf("%s: got %v, want SQLSTATE 22P05", arguments, err)
		}
	}
}

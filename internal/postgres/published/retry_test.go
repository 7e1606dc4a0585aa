package published_test

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestStoredFormats: stored rows have these fingerprints, and RocketMQ's
// tools read message ids.
func TestStoredFormats(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	const fields = `tag => 't', keys => '{a,b}', properties => '{"p": "ü"}', selector_arg => '[1]'`
	publish(e, `'plain', 'k', 'body', id => 'now', `+fields)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'body', interval '1 hour', id => 'later')`)
	for id, content := range map[string]string{
		"now":   `["plain", "k", "t", ["a", "b"], {"p": "ü"}, [1]]body`,
		"later": `["schedule", "plain", "k", null, null, null, null]body`,
	} {
		got := pgtest.Value[string](e, `SELECT encode(fingerprint, 'hex') FROM txsvc.transactions WHERE id = $1`, id)
		if want := fmt.Sprintf("%x", sha256.Sum256([]byte(content)))[:32]; got != want {
			t.Errorf("%s: got the fingerprint %s, want %s", id, got, want)
		}
	}

	// The milliseconds at the end of a month need all 32 bits.
	got := pgtest.Value[string](e, `SELECT txsvc.message_id('\xa1a2a3a4a5a6', x'0102030405f6'::bigint, '2027-01-31 23:59:59.999')`)
	if want := "A1A2A3A4A5A6" + "01020304" + "9FA523FF" + "05F6"; got != want {
		t.Errorf("got the message id %s, want %s", got, want)
	}
}

// TestRetryAfterChangeOfTopic: a retry gets its answer although its topic would no
// longer accept the message. No other call does.
func TestRetryAfterChangeOfTopic(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct{ change, state string }{
		"retired":  {`DELETE FROM txsvc.topics`, "TX020"},
		"key_type": {`UPDATE txsvc.topics SET selector = '{"type":"java_hash","key_type":"long"}'`, "TX021"},
		"proxied":  {`UPDATE txsvc.topics SET proxied = true`, "TX023"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEnv(t)
			named := roles(e, "SHOP", "RIVAL")
			e.Exec(named(`SELECT txsvc.grant_publish('SHOP', tenant => 'acme'), txsvc.grant_publish('RIVAL', tenant => 'globex')`))

			const (
				now     = `txsvc.publish('lines', 'k', 'x', tag => 'a|b', id => 'now')`
				later   = `txsvc.schedule('lines', 'k', 'x', interval '1 hour', tag => 'a|b', id => 'later')`
				retries = `DO $$ BEGIN ASSERT (` + now + `, ` + later + `) = ('now', 'later'); END $$`
			)
			check := func(role, statements, want string) {
				t.Helper()
				if got := runAs(e, named(role), statements); got != want {
					t.Errorf("%s: %s: got the SQLSTATE %q, want %q", role, statements, got, want)
				}
			}

			check("SHOP", retries, "")
			e.Exec(tc.change)
			check("SHOP", retries, "")
			check("RIVAL", retries, tc.state)
			check("SHOP", `SELECT txsvc.publish('lines', 'k', 'x', tag => 'a|b', id => 'new')`, tc.state)
			check("SHOP", `SELECT txsvc.publish('lines', 'k', 'other', tag => 'a|b', id => 'now')`, "TX028")

			// A cancel frees the id for its own transaction, and so does a repeated one.
			const move = `SELECT txsvc.cancel('later'); SELECT ` + later
			check("SHOP", move, tc.state)
			check("SHOP", `SELECT txsvc.cancel('later')`, "")
			check("SHOP", move, tc.state)

			if got := e.Count(`txsvc.published`); got != 1 {
				t.Errorf("got %d published messages, want 1", got)
			}
		})
	}
}

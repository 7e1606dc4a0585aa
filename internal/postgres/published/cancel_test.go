package published_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// TestCancelNeedsTheRightsOfThePublisher: a role cancels only messages that it
// could have scheduled.
func TestCancelNeedsTheRightsOfThePublisher(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	named := roles(e, "SHOP", "RIVAL", "MAILER", "FREE", "WRITER")
	e.Exec(named(`SELECT txsvc.grant_publish('SHOP', tenant => 'acme', topics => array['plain']);
		SELECT txsvc.grant_publish('RIVAL', tenant => 'globex');
		SELECT txsvc.grant_publish('MAILER', topics => array['lines']);
		SELECT txsvc.grant_publish('FREE');
		GRANT USAGE ON SCHEMA txsvc TO WRITER`))

	// publishAs reports the tenant of a message, or the SQLSTATE of an error.
	const (
		schedule = `SELECT txsvc.schedule('plain', 'k', 'x', now(), id => 'm');
			SELECT txsvc.publish('plain', 'k', 'x')`
		acme      = `SET txsvc.tenant = 'acme'; `
		cancelled = "TX998"
		refused   = "TX999"
	)
	cancel := func(id string) string {
		return `DO $$ BEGIN RAISE USING ERRCODE = CASE WHEN txsvc.cancel('` + id +
			`') THEN 'TX998' ELSE 'TX999' END; END $$`
	}

	for _, tc := range [][3]string{
		{"WRITER", schedule, "42501"},
		{"MAILER", schedule, "TX030"},
		{"SHOP", schedule, "acme"},
		{"SHOP", cancel("m"), cancelled},
		{"SHOP", `SET txsvc.key_topics = ',lines,'; ` + cancel("m"), refused},
		{"RIVAL", cancel("m"), refused},
		{"RIVAL", acme + cancel("m"), refused},
		{"MAILER", acme + cancel("m"), refused},
		{"FREE", cancel("m"), refused},
		{"FREE", cancel("acme/m"), refused},
		{"FREE", acme + cancel("m"), cancelled},
		{"WRITER", acme + cancel("m"), "42501"},
	} {
		if got := publishAs(e, named(tc[0]), tc[1]); got != tc[2] {
			t.Errorf("%s: %s: got %s, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}

// TestGiveUpParkedMessage: the next message of the key goes on.
func TestGiveUpParkedMessage(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	parked := publish(e, `'lines', 'k', 'first'`)
	moved := []txn.Moved{{Publication: take(e, "lines")[0], Parked: true, Reason: "too large"}}
	if err := e.Store.FinishPublished(t.Context(), []string{"lines"}, nil, moved[0].CreatedAt, moved); err != nil {
		t.Fatal(err)
	}

	next := publish(e, `'lines', 'k', 'second'`)
	if got := e.Find(next).Blocker; got == nil || got.ID != parked {
		t.Fatalf("got the blocker %+v, want %s", got, parked)
	}

	got, err := e.Store.Cancel(t.Context(), parked, "ops", "obsolete")
	if err != nil || got.Delivery != txn.DeliveryNone || got.Parked {
		t.Fatalf("got %+v (%v), want the delivery none", got, err)
	}
	if resolution := got.Resolve(txn.Half{UniqKey: got.MessageID}); resolution != txn.ResolutionRollback {
		t.Errorf("a check-back got %v, want a rollback", resolution)
	}

	if taken := take(e, "lines"); len(taken) != 1 || taken[0].Behind {
		t.Errorf("got %+v, want the second message, behind no other", taken)
	}
}

package prepared_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

// A transaction that an earlier release has prepared has no rule of expiry. It is
// rolled back without an answer only if somebody has chosen its expiry.
func TestExpiryWithoutStoredRule(t *testing.T) {
	s := newSetup(t)
	for _, id := range []string{"chosen", "default", "not asked yet", "silent"} {
		s.prepare(id)
	}

	writeAsEarlierRelease := func() {
		s.Exec(`UPDATE txsvc.prepared AS p
			SET expiry_rule = DEFAULT, prepared_at = now() - interval '1 day', answer = v.answer,
				expires_at = now() - interval '1 day' + v.expires::interval,
				due_at = now() - interval '1 day' + v.due::interval
			FROM (VALUES
				('chosen', '2h', '2h', NULL),
				('default', '12h', '12h', NULL),
				('not asked yet', '2h', '30s', NULL),
				('silent', '2h', '2h', 'the participant did not answer in time')) AS v (id, expires, due, answer)
			WHERE p.id = v.id`)
	}
	assertRules := func(claimed []txn.Prepared, err error, want map[string]txn.ExpiryRule) {
		t.Helper()
		got := make(map[string]txn.ExpiryRule)
		for _, p := range claimed {
			got[p.ID] = p.ExpiryRule
		}
		if diff := cmp.Diff(got, want); diff != "" || err != nil {
			t.Errorf("claimed, %v (-got +want):\n%s", err, diff)
		}
	}

	writeAsEarlierRelease()
	claimed, err := s.Store.ClaimOthers(t.Context(), []string{"other"}, 10)
	assertRules(claimed, err, map[string]txn.ExpiryRule{"chosen": txn.ExpiresAlways})

	// A claim moves due_at, which must not change the rule of the next claim.
	writeAsEarlierRelease()
	for range 2 {
		claimed, err = s.Store.ClaimPrepared(t.Context(), "external", 10)
		assertRules(claimed, err, map[string]txn.ExpiryRule{
			"chosen":        txn.ExpiresAlways,
			"default":       txn.ExpiresIfUnknown,
			"not asked yet": txn.ExpiresIfUnknown,
			"silent":        txn.ExpiresIfUnknown,
		})
		s.Exec(`UPDATE txsvc.prepared SET due_at = now()`)
	}
}

package txn_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

func minute(n int) time.Time { return time.Date(2026, 5, 1, 12, n, 0, 0, time.UTC) }

// assertStored checks both directions between a value and its stored form.
func assertStored[T any](t *testing.T, value T, stored string) {
	t.Helper()
	assertRead(t, stored, value)

	got, err := json.Marshal(value)
	if want := strings.Join(strings.Fields(stored), ""); err != nil || string(got) != want {
		t.Errorf("wrote %s (%v), want %s", got, err, want)
	}
}

func assertRead[T any](t *testing.T, stored string, want T) {
	t.Helper()

	var got T
	if err := json.Unmarshal([]byte(stored), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %s\ngot  %+v (%v)\nwant %+v", stored, got, err, want)
	}
}

func TestStoredTruncation(t *testing.T) {
	for state, flags := range map[txn.TruncationState]string{
		txn.TruncationSuspected: `"Held": true, "Unproven": false, "Suspected": true`,
		txn.TruncationHeld:      `"Held": true, "Unproven": false, "Suspected": false`,
		txn.TruncationReleased:  `"Held": false, "Unproven": false, "Suspected": false`,
		txn.TruncationUnproven:  `"Held": false, "Unproven": true, "Suspected": false`,
	} {
		truncation := txn.Truncation{
			Topic: "orders", Queue: txn.Queue{Broker: "a", ID: 3}, Offset: 60, Time: minute(0),
			State: state, Refilled: true, Done: []string{"audit"},
		}

		assertStored(t, truncation, `{"Topic": "orders", "Queue": {"Broker": "a", "ID": 3}, "Offset": 60,
			"Time": "2026-05-01T12:00:00Z", "Refilled": true, "Checked": ["audit"], "Watched": null, `+flags+`}`)
	}
}

func TestStoredGroup(t *testing.T) {
	for _, tc := range []struct {
		state         txn.GroupState
		resetsLeft    int
		stable, flags string
	}{
		{txn.GroupAtRisk, 2, "false", `"ResetsLeft": 2, "ResetTaken": false, "Pinned": false`},
		{txn.GroupPinned, 5, "false", `"ResetsLeft": 5, "ResetTaken": false, "Pinned": true`},
		{txn.GroupMoved, 0, "false", `"ResetsLeft": 0, "ResetTaken": false, "Pinned": false`},
		{txn.GroupResetTaken, 0, "false", `"ResetsLeft": 0, "ResetTaken": true, "Pinned": false`},
		{txn.GroupStable, 0, "true", `"ResetsLeft": 0, "ResetTaken": false, "Pinned": false`},
	} {
		group := txn.WatchedGroup{
			Group: "billing", State: tc.state, TruncationOffset: 60, Target: 55, Incarnation: "second",
			Consumers: []string{"c1"}, Hidden: true, Refusal: "denied", ResetsLeft: tc.resetsLeft,
			QuietSince: minute(1), LoweredAt: minute(2), PassedAt: minute(3), PassedTo: 70,
		}

		assertStored(t, group, `{"Group": "billing", "Cut": 60, "Target": 55, "Settled": `+tc.stable+`,
			"Run": "second", "Consumers": ["c1"], "DisturbedAt": "2026-05-01T12:01:00Z",
			"LoweredAt": "2026-05-01T12:02:00Z", "Hidden": true, `+tc.flags+`,
			"PassedAt": "2026-05-01T12:03:00Z", "PassedTo": 70, "Refusal": "denied"}`)
	}
}

func TestStoredGroupAhead(t *testing.T) {
	group := txn.GroupAhead{
		Group: "billing", Topic: "orders", Queue: txn.Queue{Broker: "a", ID: 3}, Offset: 90, TruncationOffset: 60,
		Reason: "denied", Command: "mqadmin",
	}

	assertStored(t, group, `{"Group": "billing", "Topic": "orders", "Queue": {"Broker": "a", "ID": 3},
		"Offset": 90, "Cut": 60, "Reason": "denied", "Command": "mqadmin"}`)
}

// Earlier releases have other keys, and can set several flags of a group at once.
func TestTruncationsOfReleases(t *testing.T) {
	const (
		queue = `"Topic": "orders", "Queue": {"Broker": "a", "ID": 3}, "Offset": 60, "Time": "2026-05-01T12:00:00Z",
			"Refilled": false, "Checked": null`
		group = `"Group": "billing", "Cut": 60, "Target": 55, "Run": "second", "Consumers": null,
			"LoweredAt": "0001-01-01T00:00:00Z", "PassedAt": "0001-01-01T00:00:00Z", "PassedTo": 0, "Refusal": ""`
	)

	for name, tc := range map[string]struct {
		stored     string
		state      txn.TruncationState
		group      txn.GroupState // empty: none
		resetsLeft int
	}{
		"f7d63c5": {stored: `"Closed": false, "Resets": null`, state: txn.TruncationReleased},
		"a72306a": {
			stored: `"Held": true, "Unproven": false,
				"Watched": [{` + group + `, "JoinedAt": "2026-05-01T12:01:00Z", "ResetsLeft": 1}]`,
			state: txn.TruncationHeld, group: txn.GroupAtRisk, resetsLeft: 1,
		},
		"3c446493, stable after a taken reset": {
			stored: `"Held": false, "Unproven": false, "Suspected": false,
				"Watched": [{` + group + `, "DisturbedAt": "0001-01-01T00:00:00Z", "Hidden": false,
				"Settled": true, "ResetsLeft": 0, "ResetTaken": true}]`,
			state: txn.TruncationReleased, group: txn.GroupStable,
		},
		"3c446493, a new consumer after a taken reset": {
			stored: `"Held": false, "Unproven": false, "Suspected": false,
				"Watched": [{` + group + `, "DisturbedAt": "0001-01-01T00:00:00Z", "Hidden": false,
				"Settled": false, "ResetsLeft": 2, "ResetTaken": true}]`,
			state: txn.TruncationReleased, group: txn.GroupAtRisk, resetsLeft: 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			want := txn.Truncation{
				Topic: "orders", Queue: txn.Queue{Broker: "a", ID: 3}, Offset: 60, Time: minute(0), State: tc.state,
			}
			if tc.group != "" {
				want.Watched = []txn.WatchedGroup{{
					Group: "billing", State: tc.group, TruncationOffset: 60, Target: 55, Incarnation: "second",
					ResetsLeft: tc.resetsLeft,
				}}
			}

			assertRead(t, `{`+queue+`, `+tc.stored+`}`, want)
		})
	}
}

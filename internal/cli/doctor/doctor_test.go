package doctor

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// safeSettings returns broker settings without any problem, with the given changes.
func safeSettings(changes map[string]string) map[string]string {
	settings := map[string]string{
		"flushDiskType":                   "SYNC_FLUSH",
		"brokerRole":                      "SYNC_MASTER",
		"inSyncReplicas":                  "2",
		"autoCreateTopicEnable":           "false",
		"messageIndexEnable":              "true",
		"transactionCheckMax":             "15",
		"transactionTimeOut":              "6000",
		"fileReservedTime":                "72",
		"maxMessageSize":                  "4194304",
		"timerWheelEnable":                "true",
		"transientStorePoolEnable":        "false",
		"waitTimeMillsInTransactionQueue": "3000",
		"brokerFastFailureEnable":         "true",
		"rejectTransactionMessage":        "false",
		"enableDLegerCommitLog":           "false",
		"enableControllerMode":            "false",
		"allAckInSyncStateSet":            "false",
		"enabledAppendPropCRC":            "true",
		"forceVerifyPropCRC":              "true",
	}

	maps.Copy(settings, changes)
	return settings
}

func TestBrokerSettings(t *testing.T) {
	t.Parallel()

	type settings = map[string]string
	for name, tc := range map[string]struct {
		changes settings
		want    []string // the severity and subject of each finding
	}{
		"safe": {nil, nil},
		"defaults": {
			settings{"flushDiskType": "ASYNC_FLUSH", "brokerRole": "ASYNC_MASTER", "inSyncReplicas": "1"},
			[]string{"note flushDiskType=ASYNC_FLUSH", "note brokerRole=ASYNC_MASTER"},
		},
		"two copies in memory":           {settings{"flushDiskType": "ASYNC_FLUSH"}, nil},
		"a slave that is not waited for": {settings{"inSyncReplicas": "1"}, []string{"warning inSyncReplicas=1"}},
		"neither disk nor slave": {
			settings{"inSyncReplicas": "1", "flushDiskType": "ASYNC_FLUSH"},
			[]string{"note flushDiskType=ASYNC_FLUSH", "warning inSyncReplicas=1"},
		},
		"RocketMQ 4 waits for a slave": {settings{"inSyncReplicas": "", "flushDiskType": "ASYNC_FLUSH"}, nil},
		"DLedger": {
			settings{"enableDLegerCommitLog": "true", "brokerRole": "ASYNC_MASTER", "flushDiskType": "ASYNC_FLUSH"},
			[]string{"note brokerRole"},
		},
		"checks only bodies": {
			settings{"enabledAppendPropCRC": "false", "forceVerifyPropCRC": "false"},
			[]string{"note forceVerifyPropCRC=false"},
		},
		"DLedger checks by itself": {
			settings{"enableDLegerCommitLog": "true", "forceVerifyPropCRC": "false"},
			nil,
		},
		"demands missing checksums": {
			settings{"enabledAppendPropCRC": "false"},
			[]string{"problem enabledAppendPropCRC=false"},
		},
		"memory only": {
			settings{"transientStorePoolEnable": "true"}, []string{"warning transientStorePoolEnable"},
		},
		"late ends": {
			settings{"waitTimeMillsInTransactionQueue": "3001"},
			[]string{"problem waitTimeMillsInTransactionQueue=3001"},
		},
		"never refuses": {
			settings{"brokerFastFailureEnable": "false"}, []string{"problem brokerFastFailureEnable"},
		},
		"no half messages": {
			settings{"rejectTransactionMessage": "true"}, []string{"problem rejectTransactionMessage"},
		},
		"makes topics": {
			settings{"autoCreateTopicEnable": "true"}, []string{"warning autoCreateTopicEnable"},
		},
		"asks rarely, early, forgets soon": {
			settings{"transactionCheckMax": "1", "transactionTimeOut": "1000", "fileReservedTime": "4"},
			[]string{"warning transactionCheckMax=1", "warning transactionTimeOut=1000", "warning 4 hours"},
		},
		"small messages, no index, timer": {
			settings{"maxMessageSize": "65536", "messageIndexEnable": "false", "timerWheelEnable": "false"},
			[]string{"warning messageIndexEnable", "note 65536 bytes", "note timerWheelEnable"},
		},
	} {
		b := Broker{Name: "a", Version: "5.4.0", Settings: safeSettings(tc.changes)}
		got := b.Judge(0)
		if len(got) != len(tc.want)+1 || got[0].Severity != OK {
			t.Errorf("%s: got %+v, want %v after the version", name, got, tc.want)
			continue
		}

		for i, want := range tc.want {
			severity, text, _ := strings.Cut(want, " ")
			if f := got[i+1]; !isComplete(f, severity, text) || strings.Contains(f.Found, "%!") {
				t.Errorf("%s: got %+v, want %s, with a reason and a remedy", name, f, want)
			}
		}
	}
}

func TestSettingsOfAnIdleBroker(t *testing.T) {
	t.Parallel()
	settings := safeSettings(map[string]string{"transactionOpBatchInterval": "2000000000"})

	broker := Broker{Name: "a", Version: "5.5.0", Settings: settings}
	if got := broker.Judge(0)[1:]; len(got) != 1 || !isComplete(got[0], "warning", "transactionOpBatchInterval") {
		t.Errorf("5.5.0: got %+v, want a warning", got)
	}

	broker.Version = "5.5.1"
	if got := broker.Judge(0)[1:]; len(got) > 0 {
		t.Errorf("5.5.1: got %+v, want nothing", got)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour

	for _, tc := range []struct {
		settings Settings
		want     string
	}{
		{Settings{Retention: 7 * day}, ""},
		{Settings{Retention: 14 * day}, ""},
		{Settings{Retention: time.Hour}, ""},
		{Settings{Retention: 10 * time.Minute}, "warning TXSVC_RETENTION=10m0s"},
		{Settings{Retention: 30 * day}, "note TXSVC_RETENTION=720h0m0s"},
		{Settings{}, "note TXSVC_RETENTION=0s"},
		{Settings{Retention: day, Unauthenticated: true}, "note TXSVC_INSECURE"},
		{Settings{Retention: day, Unprotected: []string{"PostgreSQL", "RocketMQ"}}, "note PostgreSQL, RocketMQ"},
	} {
		got := tc.settings.Judge()
		severity, text, _ := strings.Cut(tc.want, " ")
		if tc.want == "" {
			if len(got) > 0 {
				t.Errorf("%+v: got %+v, want nothing", tc.settings, got)
			}
		} else if len(got) != 1 || !isComplete(got[0], severity, text) {
			t.Errorf("%+v: got %+v, want %s", tc.settings, got, tc.want)
		}
	}
}

// isComplete reports whether the finding has the severity, contains the text,
// and gives a reason and a remedy.
func isComplete(f Finding, severity, text string) bool {
	matches := string(f.Severity) == severity && strings.Contains(f.Found, text)
	return matches && f.Why != "" && f.Do != ""
}

func TestDatabase(t *testing.T) {
	t.Parallel()

	good := func() *Database {
		return &Database{
			Version:         "18.2",
			VersionNumber:   180_002,
			Role:            "shop",
			ConnectionLimit: 97,
			PoolSize:        32,
			Settings: map[string]string{
				"fsync": "on", "full_page_writes": "on", "synchronous_commit": "on", "synchronous_standby_names": "*",
			},
		}
	}

	for name, tc := range map[string]struct {
		change func(d *Database)
		want   string
	}{
		"good": {func(*Database) {}, ""},
		"old": {func(d *Database) {
			d.Version = "13.2"
			d.VersionNumber = 130_002
		}, "warning PostgreSQL 13.2 is older"},
		"18.0": {func(d *Database) { d.VersionNumber = 180_000 }, "warning can skip rows"},
		"18.1": {func(d *Database) { d.VersionNumber = 180_001 }, "warning can skip rows"},
		"rights": {
			func(d *Database) { d.MissingRights = []string{"UPDATE on transactions"} },
			"problem UPDATE on transactions",
		},
		"superuser": {func(d *Database) { d.Superuser = true }, "note superuser"},
		"fsync":     {func(d *Database) { d.Settings["fsync"] = "off" }, "warning fsync=off"},
		"pages":     {func(d *Database) { d.Settings["full_page_writes"] = "off" }, "warning full_page_writes=off"},
		"remote_write": {func(d *Database) {
			d.Settings["synchronous_commit"] = "remote_write"
		}, "warning synchronous_commit=remote_write"},
		"no standby":            {func(d *Database) { d.Settings["synchronous_standby_names"] = "" }, "note waits for no standby"},
		"owner":                 {func(d *Database) { d.OwnsSchema = true }, "note owns the schema"},
		"room for one replica":  {func(d *Database) { d.ConnectionLimit = 63 }, "note two replicas may open 64"},
		"room for two replicas": {func(d *Database) { d.ConnectionLimit = 64 }, ""},
		"few connections":       {func(d *Database) { d.ConnectionLimit = 3 }, "problem the connection limit is 3"},
		"connections": {
			func(d *Database) { d.ConnectionLimit = 20 }, "warning the server allows the role only 20",
		},
		"clock":            {func(d *Database) { d.ClockAhead = time.Minute }, "warning 1m0s ahead"},
		"clock, far":       {func(d *Database) { d.ClockAhead = -time.Hour }, "problem 1h0m0s behind"},
		"clock, as usual":  {func(d *Database) { d.ClockAhead = -3 * time.Second }, ""},
		"clock, nearly so": {func(d *Database) { d.ClockAhead = 29 * time.Second }, ""},
	} {
		d := good()
		tc.change(d)

		got := d.Judge()[1:]
		severity, text, _ := strings.Cut(tc.want, " ")
		if tc.want == "" {
			if len(got) > 0 {
				t.Errorf("%s: got %+v, want nothing", name, got)
			}
		} else if len(got) != 1 || !isComplete(got[0], severity, text) {
			t.Errorf("%s: got %+v, want %s", name, got, tc.want)
		}
	}
}

func TestMigrations(t *testing.T) {
	t.Parallel()

	for _, tc := range []struct {
		applied  []bool
		severity Severity
		found    string
	}{
		{[]bool{true, true}, OK, "all 2 are applied"},
		{[]bool{true, false}, Problem, "1 of 2 are missing: b.sql"},
		{[]bool{false, false}, Problem, "the service's tables are missing"},
	} {
		var all []Migration
		for i, applied := range tc.applied {
			all = append(all, Migration{File: string(rune('a'+i)) + ".sql", Applied: applied})
		}

		if got := Migrations(all); got.Severity != tc.severity || got.Found != tc.found {
			t.Errorf("%v: got %+v, want %s: %s", tc.applied, got, tc.severity, tc.found)
		}
	}
}

// TestChecks: each sort of check of /readyz has a reason and a remedy.
func TestChecks(t *testing.T) {
	t.Parallel()

	for category := range advice {
		for _, degrades := range []bool{false, true} {
			f := Check{Name: category + ":x", Degrades: degrades, Detail: "why"}.Judge()
			want := Problem
			if degrades {
				want = Warning
			}

			hasAdvice := f.Why != "" && f.Do != "" && !strings.Contains(f.Do, "{name}")
			if f.Severity != want || f.Found != "why" || !hasAdvice {
				t.Errorf("got %+v, want %s with a reason and a remedy", f, want)
			}
		}
	}

	if f := (Check{Name: "database", OK: true}).Judge(); f.Severity != OK || f.Found == "" || f.Why != "" {
		t.Errorf("a check that is ok: got %+v", f)
	}
}

func TestExitCode(t *testing.T) {
	t.Parallel()

	var r Report
	for i, want := range []int{0, 0, exitWarning, exitProblem} {
		r.Add(Finding{Severity: []Severity{OK, Note, Warning, Problem}[i], About: "x", Found: "y", Why: "z"})
		if got := r.ExitCode(); got != want {
			t.Errorf("with %s: got the exit code %d, want %d", r.Findings[i].Severity, got, want)
		}
	}

	var text strings.Builder
	if err := r.WriteText(&text); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(text.String(), "\n")
	hasFinding := slices.Contains(lines, "problem  x  y") && slices.Contains(lines, "            why: z")
	if !slices.Contains(lines, "1 problem, 1 warning, 1 note") || !hasFinding {
		t.Errorf("got\n%s", text.String())
	}

	const want = `{"exit_code":3,"problems":1,"warnings":1,"notes":1,"findings":[{"severity":"ok",`
	encoded, err := json.Marshal(&r)
	if err != nil || !strings.HasPrefix(string(encoded), want) {
		t.Errorf("got %s (%v), want %s…", encoded, err, want)
	}
}

func TestTextLeadsWithProblems(t *testing.T) {
	t.Parallel()

	var r Report
	for i := range 1000 {
		r.Add(Finding{Severity: OK, About: fmt.Sprint("topic:t", i), Found: "4 queues"})
	}
	r.Add(Finding{Severity: Problem, About: "topic:x", Found: "is missing"})

	var text strings.Builder
	if err := r.WriteText(&text); err != nil {
		t.Fatal(err)
	}

	const want = "problem  topic:x  is missing\nok       topics   1000 have their queues\n"
	if got := text.String(); !strings.HasPrefix(got, want) || strings.Count(got, "\n") > 5 {
		t.Errorf("got\n%s\nwant a short report that begins with\n%s", got, want)
	}
}

func TestSize(t *testing.T) {
	t.Parallel()
	const week = 7 * 24 * time.Hour

	for want, size := range map[string]Size{
		"the tables take 2.0 MB": {Bytes: 2e6, Rows: 10, PerSecond: 1, Retention: week},
		"settle at about 1.0 TB, with a TXSVC_RETENTION of 168h0m0s": {
			Bytes: 840e6, Rows: 1e6, PerSecond: 2000, Retention: week,
		},
		"grow by 8.6 GB a day, because TXSVC_RETENTION is 0": {Bytes: 1e9, Rows: 1e6, PerSecond: 100},
	} {
		if got := size.Judge().Found; !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want the end %q", got, want)
		}
	}
}

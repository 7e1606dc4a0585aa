//go:build full || long

package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// verification is the result of txsvc verify.
type verification struct {
	report verify.Report
	code   int
	stderr string
}

// runVerify runs txsvc verify until it ends. args come last, and override the
// defaults.
func runVerify(e *servicetest.Env, urls []string, args ...string) *verification {
	e.T.Helper()
	return startVerify(e, urls, args...).wait()
}

// runningVerify is a running txsvc verify.
type runningVerify struct {
	t              *testing.T
	cmd            *exec.Cmd
	stdout, stderr bytes.Buffer
}

func startVerify(e *servicetest.Env, urls []string, args ...string) *runningVerify {
	e.T.Helper()
	path, err := servicetest.Binary()
	if err != nil {
		e.T.Fatal(err)
	}

	all := []string{
		"verify",
		"--json",
		"--linger=0s",
		"--settle=1m",
		"--database-url=" + e.DatabaseURL,
		"--nameservers=" + strings.Join(e.Nameservers, ","),
	}
	if len(urls) > 0 {
		all = append(all, "--url="+strings.Join(urls, ","))
	}

	v := &runningVerify{t: e.T, cmd: await.Command(e.T, path, append(all, args...)...)}
	v.cmd.Stdout = &v.stdout
	v.cmd.Stderr = &v.stderr
	if err := v.cmd.Start(); err != nil {
		e.T.Fatal(err)
	}
	return v
}

// interrupt ends the load, like Ctrl-C.
func (v *runningVerify) interrupt() *runningVerify {
	v.t.Helper()
	if err := v.cmd.Process.Signal(os.Interrupt); err != nil {
		v.t.Fatalf("%v\n%s", err, v.stderr.String())
	}
	return v
}

func (v *runningVerify) wait() *verification {
	v.t.Helper()
	err := v.cmd.Wait()
	if exited, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || !exited.Exited()) {
		v.t.Fatalf("txsvc verify: %v\n%s", err, v.stderr.String())
	}

	done := &verification{code: v.cmd.ProcessState.ExitCode(), stderr: v.stderr.String()}
	if err := json.Unmarshal(v.stdout.Bytes(), &done.report); err != nil {
		v.t.Fatalf("the report of txsvc verify (exit code %d): %v\n%s%s",
			done.code, err, v.stdout.String(), done.stderr)
	}
	return done
}

// want checks the verdict and the number of violations of each class.
func (v *verification) want(t *testing.T, code int, lost, doubled, ghosts, unsent, falseAnswers uint64) {
	t.Helper()
	r := &v.report
	verdicts := []string{verify.Proved, verify.Violated, verify.Unproved}
	if v.code != code || r.Verdict != verdicts[code] {
		t.Errorf("got exit code %d and %q, want %d and %q: unproven %q\n%s",
			v.code, r.Verdict, code, verdicts[code], r.Unproven, v.stderr)
	}

	got := []uint64{
		r.Lost, r.Doubled, r.Ghosts, r.Unsent, r.FalseAnswers, r.HalfDone, r.WrongQueue,
		r.WrongContent, r.Inversions,
	}
	if want := []uint64{lost, doubled, ghosts, unsent, falseAnswers, 0, 0, 0, 0}; !slices.Equal(got, want) {
		text := new(strings.Builder)
		_ = r.WriteText(text)
		t.Errorf("got lost, doubled, ghosts, unsent, false answers, half done, "+
			"wrong queue, wrong content, inversions %v, want %v%s",
			got, want, text)
	}
}

// verifyCount is the number of transactions in a run. Each simulated client
// behaviour, such as hanging up, occurs dozens of times.
const verifyCount = 1000

// TestVerify proves a correct run on two replicas. Then the test breaks several
// things by hand, and verify has to find each of them with the same journal.
func TestVerify(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	urls := []string{e.Start().Ready().URL, e.Start().Ready().URL}

	journal := filepath.Join(t.TempDir(), "journal")
	v := runVerify(e, urls, "--count", fmt.Sprint(verifyCount), "--seed=1", "--keys=50", "--journal", journal)
	v.want(t, 0, 0, 0, 0, 0, 0)

	r := &v.report
	mostCommitted := r.Committed >= verifyCount*9/10 && r.Committed == r.Visible
	if r.Posted != verifyCount || !mostCommitted || r.Rejected < 10 {
		t.Errorf("got %d posted, %d committed, %d visible, %d rejected of %d",
			r.Posted, r.Committed, r.Visible, r.Rejected, verifyCount)
	}

	for _, want := range []struct{ purpose, class string }{
		{"post", "committed"}, {"post", "rejected"}, {"post", "hung_up"}, {"post", "replayed"},
		{"other", "idempotency_mismatch"}, {"get", "committed"},
	} {
		if r.Answers[want.purpose][want.class] < 3 {
			t.Errorf("only %d answers %s to %s: the load is not what it should be: %v",
				r.Answers[want.purpose][want.class], want.class, want.purpose, r.Answers)
		}
	}

	bothCommitted := len(r.Kinds) == 2 && r.Kinds[0].Committed != 0 && r.Kinds[1].Committed != 0
	if !bothCommitted || r.Kinds[0].P50 <= 0 {
		t.Errorf("got kinds %+v, want orders and payments with latencies", r.Kinds)
	}
	notesSlowKind := len(r.Notes) == 1 && strings.Contains(r.Notes[0], "kind slow was left out")
	if !notesSlowKind || r.Suspected == nil || *r.Suspected != 0 {
		t.Errorf("got notes %q, %v suspected duplicates", r.Notes, r.Suspected)
	}

	again := runVerify(e, urls, "--check-only", "--journal", journal)
	again.want(t, 0, 0, 0, 0, 0, 0)
	if again.report.Committed != r.Committed ||
		again.report.Answers["post"]["committed"] != r.Answers["post"]["committed"] {
		t.Errorf("the journal's check has %d committed and answers %v, the run %d and %v",
			again.report.Committed, again.report.Answers, r.Committed, r.Answers)
	}
	if got, want := again.report.Kinds[0].P99, r.Kinds[0].P99; got <= 0 || got < want/2 || got > want*2 {
		t.Errorf("the journal's check has a p99 of %v ms, the run %v", got, want)
	}

	runVerify(e, nil, "--check-only", "--journal", journal).want(t, 0, 0, 0, 0, 0, 0)
	sabotage(e, urls, journal, r.Run)
}

// sabotage corrupts the messages and rows of a finished run, and checks that
// txsvc verify finds each corruption.
func sabotage(e *servicetest.Env, urls []string, journal, run string) {
	e.T.Helper()
	rows := oldestOf(e, run, 4)
	sendCopy(e, rows[0])
	await.True(e.T, servicetest.ReadyTimeout, "the copy in its queue", func() bool {
		return len(e.Visible()[rows[0]]) > 1
	})

	v := runVerify(e, urls, "--check-only", "--journal", journal)
	v.want(e.T, 1, 0, 1, 0, 0, 0)
	f := v.report.Findings
	onlyTheCopy := len(f) == 1 && f[0].Class == verify.Doubled && f[0].ID == rows[0]
	if !onlyTheCopy || len(f[0].History) < 2 {
		e.T.Errorf("got findings %+v, want that %s is doubled, with its history", f, rows[0])
	}

	// This message loses its row, which also makes the answer "committed" false.
	execSQL(e, `DELETE FROM txsvc.transactions WHERE id = $1`, rows[1])
	// This row says that its message is delivered, but it was never sent.
	execSQL(e, `INSERT INTO txsvc.transactions
		(id, kind, state, delivery, shard_key, topic, tag, broker, queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at, delivered_at)
		SELECT 'v-' || $2 || '-000999999', kind, state, delivery, shard_key, topic, tag,
		broker, queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at, delivered_at
			FROM txsvc.transactions WHERE id = $1`, rows[2], run)
	// One row gets another queue than the answer names, and one another result.
	execSQL(e, `UPDATE txsvc.transactions SET queue_id = (queue_id + 1) % 4 WHERE id = $1`, rows[2])
	execSQL(e, `UPDATE txsvc.transactions SET result = '{"order_id": "x"}' WHERE id = $1`, rows[3])
	// This transaction loses its business change.
	execSQL(e, `DELETE FROM payments WHERE id = (SELECT max(id) FROM payments)`)

	r := runVerify(e, nil, "--check-only", "--journal", journal).report
	counts := [...]uint64{r.Lost, r.Doubled, r.Ghosts, r.Unsent, r.WrongQueue}
	if r.Verdict != verify.Violated || counts != [...]uint64{1, 1, 1, 1, 1} {
		e.T.Errorf("got %s: %d lost, %d doubled, %d ghosts, %d unsent, %d in a wrong queue; want one each",
			r.Verdict, r.Lost, r.Doubled, r.Ghosts, r.Unsent, r.WrongQueue)
	}
	if r.HalfDone != 3 { // includes the transaction without a row, and the one without an order
		e.T.Errorf("got %d half done, want 3", r.HalfDone)
	}
	if r.FalseAnswers != 3 || r.FalseBy[verify.FalseCommitted] != 1 || r.FalseBy[verify.FalseDiffers] != 2 {
		e.T.Errorf("got false answers %v, want 1 %s, 2 %s", r.FalseBy, verify.FalseCommitted, verify.FalseDiffers)
	}
}

// oldestOf returns the ids of the first n committed transactions of the run.
func oldestOf(e *servicetest.Env, run string, n int) (ids []string) {
	e.T.Helper()
	err := e.DB.QueryRow(e.T.Context(), `SELECT array_agg(id) FROM (SELECT id FROM txsvc.transactions
		WHERE id LIKE 'v-' || $1 || '-%' AND state = 'committed' AND kind = 'order.create' ORDER BY id LIMIT $2) t`,
		run, n).Scan(&ids)
	if err != nil || len(ids) != n {
		e.T.Fatalf("got ids %v, %v", ids, err)
	}
	return ids
}

func execSQL(e *servicetest.Env, sql string, args ...any) {
	e.T.Helper()
	if tag, err := e.DB.Exec(e.T.Context(), sql, args...); err != nil || tag.RowsAffected() != 1 {
		e.T.Fatalf("%s: %v, %v", sql, tag, err)
	}
}

// sendCopy sends an exact copy of a visible message.
func sendCopy(e *servicetest.Env, id string) {
	e.T.Helper()
	copies := e.Visible()[id]
	if len(copies) != 1 {
		e.T.Fatalf("%s is visible %d times, want 1", id, len(copies))
	}
	m := copies[0]

	var own remoting.Properties
	for _, p := range m.Properties {
		if slices.Contains([]string{"KEYS", "TAGS", "SHARDING_KEY", "TX_ID", "TX_KIND", "verify"}, p.Name) {
			own = append(own, p)
		}
	}

	broker := brokerOf(e, id)
	_, err := e.MQ.Sender().Send(e.T.Context(), broker, &remoting.SendRequest{
		Topic: m.Topic, QueueID: int(m.QueueID), UniqKey: m.UniqKey(), Properties: own, Body: m.Body,
	})
	if err != nil {
		e.T.Fatal(err)
	}
}

func brokerOf(e *servicetest.Env, id string) (broker string) {
	e.T.Helper()
	err := e.DB.QueryRow(e.T.Context(), `SELECT broker FROM txsvc.transactions WHERE id = $1`, id).Scan(&broker)
	if err != nil {
		e.T.Fatal(err)
	}
	return broker
}

// TestVerifyWhileReplicasDie: under load, one of two replicas is killed and
// restarted several times.
func TestVerifyWhileReplicasDie(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	// A port from :0 could go to another process during a restart.
	address := "TXSVC_LISTEN=" + servicetest.FreeAddress(t)
	steady := e.Start().Ready()
	dying := e.Start(address).Ready()

	running := startVerify(e, []string{steady.URL, dying.URL}, "--duration=10m", "--keys=20", "--seed=2",
		"--concurrency=16", "--request-timeout=5s")
	awaitLoad := func() {
		await.Success(t, time.Minute, func() error {
			if dying.Metric(`txsvc_transactions_total`) < 50 {
				return errors.New("the replica is not under load")
			}
			return nil
		})
	}

	for range 3 {
		awaitLoad()
		dying.Kill()
		dying = e.Start(address).Ready()
	}
	awaitLoad()

	v := running.interrupt().wait()
	v.want(t, 0, 0, 0, 0, 0, 0)
	if answers := v.report.Answers["post"]; answers["not_sent"] == 0 || answers["connection_broken"] == 0 {
		t.Errorf("got answers %v, want some that notice that the replica dies", answers)
	}
}

// TestVerifyCannotCheck: the report names what is missing, and the exit code is 2.
func TestVerifyCannotCheck(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	journal := filepath.Join(t.TempDir(), "journal")
	runVerify(e, []string{s.URL}, "--count=100", "--journal", journal).want(t, 0, 0, 0, 0, 0, 0)

	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	var cases sync.WaitGroup // several cases wait 10 s for a server
	defer cases.Wait()
	for name, tc := range map[string]struct {
		env, args, want string
	}{
		"no service":  {"TXSVC_VERIFY_URL=http://127.0.0.1:1", "", "asking the service for its kinds"},
		"no database": {"TXSVC_DATABASE_URL=postgres://x:hunter2@127.0.0.1:1/x", "", "asking the database"},
		"bad database": {
			"TXSVC_DATABASE_URL=postgres://x:hunter2@127.0.0.1:x/x",
			"",
			"the database URL is not valid: invalid port",
		},
		"no name server":    {"TXSVC_NAMESERVERS=127.0.0.1:1", "", "asking where topic"},
		"name server unset": {"TXSVC_NAMESERVERS=", "--dir=nowhere", "no txsvc dev runs in nowhere"},
		"unknown kind":      {"", "--kind=x=1", `no kind "x"`},
		"no template":       {"", "--kind=slow=1", "kind slow needs a template"},
		"journal is there":  {"", "--journal=" + journal, "creating the journal"},
		"no journal":        {"", "--check-only --journal=nowhere", "opening the journal"},
		"journal not named": {"", "--check-only", "--check-only needs --journal"},
	} {
		cases.Go(func() {
			cmd := await.Command(t, path,
				append([]string{"verify", "--count=10"}, strings.Fields(tc.args)...)...)
			// If a variable occurs twice, the last one counts.
			cmd.Env = append(os.Environ(), "TXSVC_VERIFY_URL="+s.URL, "TXSVC_DATABASE_URL="+e.DatabaseURL,
				"TXSVC_NAMESERVERS="+strings.Join(e.Nameservers, ","), tc.env)

			out, err := cmd.CombinedOutput()
			if exited, ok := errors.AsType[*exec.ExitError](err); !ok || exited.ExitCode() != 2 ||
				!strings.Contains(string(out), tc.want) {
				t.Errorf("%s: got %v and %s, want exit code 2 and %q", name, err, out, tc.want)
			}
			if strings.Contains(string(out), "hunter2") {
				t.Errorf("%s: a password is printed: %s", name, out)
			}
		})
	}
}

// TestVerifyWithoutDatabase: without a database, verify asks the service for
// the rows, and says so. After an interrupt, it checks the transactions that
// were posted until then.
func TestVerifyWithoutDatabase(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	e.DatabaseURL = ""
	v := runVerify(e, []string{s.URL}, "--count=500", "--keys=10")
	v.want(t, 0, 0, 0, 0, 0, 0)
	if v.report.Rows != "get" || !strings.Contains(strings.Join(v.report.Notes, " "), "read with GET") {
		t.Errorf("got rows from %q, notes %q", v.report.Rows, v.report.Notes)
	}

	const rows = `SELECT count(*) FROM txsvc.transactions` // like the report, this counts a repeated request once
	before := e.Value(rows)
	running := startVerify(e, []string{s.URL}, "--duration=1h")
	await.Success(t, time.Minute, func() error {
		if e.Value(rows) < before+200 {
			return errors.New("not yet under load")
		}
		return nil
	})

	v = running.interrupt().wait()
	v.want(t, 0, 0, 0, 0, 0, 0)
	if v.report.Posted < 200 {
		t.Errorf("got %d posted, want at least 200", v.report.Posted)
	}
}

// TestVerifyLanes: rows and answers name the same lanes. The report shows a
// difference with both values, and also says why a load has ended early.
func TestVerifyLanes(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
topics:
  %[1]s: {selector: {type: lanes, by: selector_arg, lanes: {default: {queues: [0, 1, 2, 3]}}}}
kinds:
  note: {topic: %[1]s, schema: note.json, local: {sql: "SELECT (@payload->>'n')::int AS n"}}
`, e.Topic))
	if err := os.WriteFile(filepath.Join(filepath.Dir(e.Config), "note.json"),
		[]byte(`{"properties": {"n": {"type": "integer"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := e.Start().Ready()

	template := func(text string) string {
		path := filepath.Join(t.TempDir(), "template.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return "--payload=note=" + path
	}

	journal := filepath.Join(t.TempDir(), "journal")
	v := runVerify(e, []string{s.URL}, "--count=50", "--seed=3", "--journal", journal, template(`{"n": {{n}}}`))
	v.want(t, 0, 0, 0, 0, 0, 0)
	if v.report.Load.Stopped != "" {
		t.Errorf("the load is said to have stopped: %s", v.report.Load.Stopped)
	}

	changes := []struct{ set, want string }{
		{`selector = 'lanes:other'`, `route.lane: "default" in an answer, "other" in the row`},
		{`selector = 'hash:default'`, `route.selector: "lanes" in an answer, "hash" in the row`},
		{`reason = 'x'`, `in an answer, "x" in the row`},
		{`result = '{"n": "x"}'`, `in an answer, "{\"n\":\"x\"}" in the row`},
		{`decided_at = '2001-02-03T04:05:06Z'`, `in an answer, "2001-02-03T04:05:06Z" in the row`},
	}

	var ids []string
	err := e.DB.QueryRow(t.Context(),
		`SELECT array_agg(id ORDER BY id) FROM txsvc.transactions WHERE state = 'committed'`).Scan(&ids)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range changes {
		execSQL(e, `UPDATE txsvc.transactions SET `+c.set+` WHERE id = $1`, ids[i])
	}

	r := runVerify(e, nil, "--check-only", "--journal", journal).report
	if r.FalseAnswers != uint64(len(changes)) || len(r.Findings) != len(changes) {
		t.Fatalf("got %d false answers, findings %+v, want %d", r.FalseAnswers, r.Findings, len(changes))
	}
	for i, c := range changes {
		if f := r.Findings[i]; f.ID != ids[i] || f.Class != verify.FalseDiffers || !strings.Contains(f.Detail, c.want) {
			t.Errorf("got %s of %s: %s, want %s of %s with %s",
				f.Class, f.ID, f.Detail, verify.FalseDiffers, ids[i], c.want)
		}
	}

	stopped := runVerify(e, []string{s.URL}, "--count=50", template(`{"n": "{{n}}"}`))
	text := new(strings.Builder)
	_ = stopped.report.WriteText(text)
	for place, output := range map[string]string{
		"the log":    stopped.stderr,
		"the report": text.String(),
		"unproven":   strings.Join(stopped.report.Unproven, " "),
	} {
		if !strings.Contains(output, "was answered 400 invalid_request") || stopped.code != 2 {
			t.Errorf("exit code %d, and %s does not say why the load ended: %s", stopped.code, place, output)
		}
	}
}

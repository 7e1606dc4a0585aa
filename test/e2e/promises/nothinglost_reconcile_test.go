//go:build full || long

package promises

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// reconcileFixture is a service with two brokers, each of which loses all its
// messages in the end.
type reconcileFixture struct {
	*servicetest.Env
	stack   *devstack.Stack
	s       *servicetest.Service
	ids     map[string][]string // by broker
	byAPI   []string            // the environment of a command that asks the service
	asServe []string            // the environment of a command that has the settings of serve
}

// TestReconcile follows an operator through a doubled message, a broker that
// comes back with an empty disk, and a broker that is gone.
func TestReconcile(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{Brokers: 2})
	r := &reconcileFixture{
		Env:   servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers()),
		stack: stack,
		ids:   map[string][]string{},
	}
	r.Config = r.WriteConfig(fmt.Sprintf(retiredKinds, r.Topic))
	r.s = r.Start().Ready()

	r.byAPI = []string{"TXSVC_URL=" + r.s.URL}
	r.asServe = []string{
		"TXSVC_URL=",
		"TXSVC_DATABASE_URL=" + r.DatabaseURL,
		"TXSVC_NAMESERVERS=" + strings.Join(r.Nameservers, ","),
		"TXSVC_CONFIG=" + r.Config,
	}

	for i := range 24 {
		id := fmt.Sprintf("m-%02d", i)
		kind := []string{"half", "ordered", "outbox"}[i%3]
		r.s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "%d", "payload": {"n": %d}}`,
			kind, id, i%8, i), http.StatusCreated)
		broker := r.s.AwaitDelivery(id).Queue.Broker
		r.ids[broker] = append(r.ids[broker], id)
		r.redeliver(id, "there") // at once, because the row can be behind the service's answer
	}
	if len(r.ids["broker-a"]) < 3 || len(r.ids["broker-b"]) < 3 {
		t.Fatalf("got the messages %v, want at least 3 on each broker", r.ids)
	}

	r.AwaitDelivered()
	r.reconcile(r.byAPI, "--since 1h", 0, nil)
	r.doubleOne()
	r.emptyDisk()
	r.brokerGone()
}

// reconcile runs the command, and checks its exit code and the ids of its
// findings, by verdict.
func (r *reconcileFixture) reconcile(env []string, args string, wantCode int, want map[string][]string) {
	r.T.Helper()
	path, err := servicetest.Binary()
	if err != nil {
		r.T.Fatal(err)
	}

	cmd := await.Command(r.T, path, strings.Fields("reconcile --json "+args)...)
	var stderr strings.Builder
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		r.T.Fatal(err)
	}

	var got map[string][]string
	whole := false
	for text := range strings.Lines(string(out)) {
		var line struct {
			Finding *struct{ Verdict, ID string }
			Result  *struct{ Whole bool }
		}
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			r.T.Fatalf("got the line %s (%v), want JSON", text, err)
		}

		whole = line.Result != nil && line.Result.Whole
		if line.Finding != nil {
			if got == nil {
				got = map[string][]string{}
			}
			got[line.Finding.Verdict] = append(got[line.Finding.Verdict], line.Finding.ID)
			slices.Sort(got[line.Finding.Verdict])
		}
	}

	diff := cmp.Diff(want, got)
	code := cmd.ProcessState.ExitCode()
	if diff != "" || code != wantCode || whole != (wantCode == 0) {
		r.T.Fatalf("reconcile %s: got the exit code %d, want %d; findings (-want +got):\n%s\n%s%s",
			args, code, wantCode, diff, out, &stderr)
	}
}

func (r *reconcileFixture) redeliver(id, verdict string) {
	r.T.Helper()
	a := r.s.MustPost("/v1/transactions/"+id+"/redeliver", "", http.StatusAccepted)
	if !strings.Contains(a.Raw, `"verdict":"`+verdict+`"`) {
		r.T.Fatalf("redeliver %s: got %s, want the verdict %s", id, a.Raw, verdict)
	}
}

// awaitLoss waits until the newest loss is that of broker-a's empty store, in
// this state.
func (r *reconcileFixture) awaitLoss(state string) {
	r.T.Helper()
	await.Success(r.T, servicetest.RecoverLimit, func() error {
		response, err := http.Get(r.s.URL + "/v1/losses")
		if err != nil {
			return err
		}
		a, err := servicetest.ReadAnswer(response)
		if err == nil && (!strings.HasPrefix(a.Raw, `{"items":[{"broker":"broker-a","state":"`+state+`"`) ||
			!strings.Contains(a.Raw, `"empty_store":true`)) {
			err = fmt.Errorf("got the losses %s, want an empty store that is %s", a.Raw, state)
		}
		return err
	})
}

// wantOnce checks that consumers see each of these messages once, and no other.
func (r *reconcileFixture) wantOnce(ids ...string) {
	r.T.Helper()
	var got []string
	for id, copies := range r.Visible() {
		got = append(got, slices.Repeat([]string{id}, len(copies))...)
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(ids)), slices.Sorted(slices.Values(got))); diff != "" {
		r.T.Fatalf("the visible messages (-want +got):\n%s", diff)
	}
}

func (r *reconcileFixture) doubleOne() {
	id := r.ids["broker-a"][0]
	a := r.s.AwaitDelivery(id)
	again := &remoting.SendRequest{
		Topic:      r.Topic,
		QueueID:    a.Queue.ID,
		UniqKey:    a.MessageID,
		Properties: remoting.Properties{{Name: "TX_ID", Value: id}},
		Body:       []byte("{}"),
	}

	if _, err := r.MQ.Sender().Send(r.T.Context(), "broker-a", again); err != nil {
		r.T.Fatal(err)
	}
	await.True(r.T, servicetest.ReadyTimeout, "the second copy", func() bool { return len(r.Visible()[id]) == 2 })

	r.reconcile(r.asServe, "--since 1h", 1, map[string][]string{"doubled": {id}})
	r.reconcile(r.byAPI, "--since 1h --topic another", 1, nil)
	r.reconcile(r.byAPI, "--since 2h --until 1h", 0, nil)
}

// emptyDisk replaces the store of broker-a. The service sends nothing until the
// operator asks for it.
func (r *reconcileFixture) emptyDisk() {
	t := r.T
	lost := r.ids["broker-a"]
	kept := r.ids["broker-b"]

	r.stack.Broker(0).Kill()
	if err := os.RemoveAll(filepath.Join(r.stack.Dir(), "rocketmq", "broker-a", "store")); err != nil {
		t.Fatal(err)
	}
	e2e.StartAgain(t, r.stack.Broker(0))
	await.Success(t, servicetest.ReadyTimeout, func() error {
		return r.MQ.Admin().CreateTopic(t.Context(), r.Topic, servicetest.Queues)
	})

	r.awaitLoss("waiting")
	r.reconcile(r.byAPI, "--since 1h", 1, map[string][]string{"missing": lost})
	r.wantOnce(kept...)

	r.redeliver(lost[0], "resent")
	r.s.AwaitDelivery(lost[0])
	r.redeliver(lost[0], "there")
	r.awaitLoss("waiting")
	r.reconcile(r.byAPI, "--since 0s --repair --reason nothing", 0, nil)
	r.awaitLoss("handled")
	r.wantOnce(append(lost[:1:1], kept...)...)

	r.reconcile(r.asServe, "--since 1h --repair --reason new-disk", 0, map[string][]string{"resent": lost[1:]})
	r.reconcile(r.byAPI, "--since 1h --repair --reason again", 0, nil)
	r.wantOnce(slices.Concat(lost, kept)...)
	if got := strings.Join(e2e.FetchHistory(r.s, lost[1]), "; "); !strings.Contains(got, "redelivered") ||
		!strings.Contains(got, "new-disk") {
		t.Errorf("got the history %s, want the repair with its reason", got)
	}

	var records string
	err := r.DB.QueryRow(t.Context(),
		`SELECT string_agg(concat_ws(' ', action, reason, outcome, status), '; ' ORDER BY id)
		FROM txsvc.audit WHERE filter ? 'since'`).Scan(&records)
	const want = "POST /v1/reconciliations nothing done 200; txsvc reconcile --repair new-disk done; " +
		"POST /v1/reconciliations again done 200"
	if err != nil || records != want {
		t.Errorf("got the audit records %q (%v), want %q", records, err, want)
	}
}

// brokerGone kills broker-b for good. One of its messages has no body any more.
func (r *reconcileFixture) brokerGone() {
	t := r.T
	lost := r.ids["broker-b"]
	if _, err := r.DB.Exec(t.Context(), `UPDATE txsvc.transactions SET body = NULL WHERE id = $1`,
		lost[0]); err != nil {
		t.Fatal(err)
	}

	r.stack.Broker(1).Kill()
	r.redeliver(lost[1], "unchecked")
	await.Success(t, servicetest.RecoverLimit, func() error {
		out, err := servicetest.Command(t, r.byAPI, "route", "gone", "broker-b", "--reason", "its host is lost")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	r.reconcile(r.asServe, "--since 1h", 1, map[string][]string{"without_body": lost[:1], "missing": lost[1:]})
	r.reconcile(r.byAPI, "--since 1h --repair --reason gone", 1, map[string][]string{
		"without_body": lost[:1],
		"resent":       lost[1:],
	})
	r.AwaitDelivered()
	r.reconcile(r.byAPI, "--since 1h --repair --reason again", 1, map[string][]string{"without_body": lost[:1]})

	if out, err := servicetest.Command(t, r.byAPI, "tx", "redeliver", lost[0]); err == nil ||
		!strings.Contains(out, "cannot be sent again") {
		t.Errorf("tx redeliver: got %s (%v), want an error about the body", out, err)
	}
	r.wantOnce(slices.Concat(r.ids["broker-a"], lost[1:])...)
}

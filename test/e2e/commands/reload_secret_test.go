package commands

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// A reload reads the file of a participant's secrets again, as docs/external.md says.
func TestReloadReadsSecrets(t *testing.T) {
	t.Parallel()
	const oldSecret, newSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

	var signatures atomic.Int64 // of the latest question
	participant := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		signatures.Store(int64(len(strings.Fields(r.Header.Get("Webhook-Signature")))))
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"state": "unknown"}`))
	}))
	t.Cleanup(participant.Close)

	file := e2e.WriteFiles(t, map[string][]byte{"secret": []byte(oldSecret)}) + "/secret"
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(`kinds: {ext: {topic: ` + e.Topic + `, local: {external: {check_url: "` + participant.URL +
		`", secret: {file: "` + file + `"}, expires_after: 1h, check_after: 1s, check_every: 1s}}}}`)
	s := e.Start("TXSVC_CHECK_URL_ALLOW=127.0.0.1").Ready()

	e2e.PrepareAll(s, "ext", 1)
	await.True(t, servicetest.RecoverLimit, "one signature", func() bool { return signatures.Load() == 1 })

	if err := os.WriteFile(file, []byte(oldSecret+" "+newSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	e2e.ReloadService(s)

	// The reload may have interrupted a question about the first transaction, which
	// then stays claimed for Timing.AskLease.
	s.MustPost("/v1/transactions", e2e.PrepareRequest("ext", "after", "k"), http.StatusCreated)
	await.True(t, servicetest.RecoverLimit, "two signatures", func() bool { return signatures.Load() == 2 })
}

package api

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestKeyExpiryIsAnnounced: the metric, the log and doctor name the keys that
// expire within two weeks, until those keys are rotated or revoked.
func TestKeyExpiryIsAnnounced(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	file := filepath.Join(t.TempDir(), "keys.yaml")
	sources := []string{"TXSVC_API_KEYS_FILE=" + file, "TXSVC_API_KEYS_DATABASE=1"}
	keys := func(args string) {
		t.Helper()
		env := []string{"TXSVC_API_KEYS_FILE=" + file, "TXSVC_DATABASE_URL=" + e.DatabaseURL}
		if out, err := servicetest.Command(t, env, strings.Fields("keys "+args)...); err != nil {
			t.Fatalf("keys %s: %s (%v)", args, out, err)
		}
	}

	keys("new --name filed --scope read --expires 13d")
	keys("new --name stored --scope read --expires 1h --database")
	keys("new --name young --scope read --expires 15d")
	keys("new --name endless --scope read")
	s := e.Start(sources...).Ready()

	awaitDaysLeft := func(name string, want int) {
		t.Helper()
		await.Success(t, servicetest.ReadyTimeout, func() error {
			got := -1 // no series
			if at := s.Metric(`txsvc_api_key_expiry_timestamp_seconds{name="` + name + `"`); at != 0 {
				got = int(time.Until(time.Unix(int64(at), 0)).Hours() / 24)
			}
			if got != want {
				return fmt.Errorf("%s: got %d whole days left, want %d", name, got, want)
			}
			return nil
		})
	}

	awaitDaysLeft("filed", 12)
	awaitDaysLeft("stored", 0)
	awaitDaysLeft("young", 14)
	awaitDaysLeft("endless", -1)

	await.True(t, servicetest.ReadyTimeout, "both keys in the log", func() bool {
		return strings.Contains(s.Log.String(), `"name":"filed"`) && strings.Contains(s.Log.String(), `"name":"stored"`)
	})
	if strings.Contains(s.Log.String(), `"name":"young"`) {
		t.Errorf("got the log %s, want no warning about a key with 15 days left", s.Log.String())
	}

	_, findings := e2e.RunDoctor(e, sources...)
	for name, want := range map[string]bool{"filed": true, "stored": true, "young": false, "endless": false} {
		if got := e2e.HasFinding(findings, "warning", "api_keys", "key "+name+" expires"); got != want {
			t.Errorf("txsvc doctor: got %+v, want a warning about %s: %t", findings, name, want)
		}
	}

	keys("new --name filed --rotate --expires 90d")
	keys("revoke stored --database")
	awaitDaysLeft("filed", 89)
	awaitDaysLeft("stored", -1)

	if _, findings := e2e.RunDoctor(e, sources...); e2e.HasFinding(findings, "warning", "api_keys", "") {
		t.Errorf("txsvc doctor after the rotation: got %+v, want no warning about keys", findings)
	}
}

//go:build full || long

package api

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTenantsFence: the process dies after it has sent the half message of a
// tenant's transaction. The fence belongs to the tenant, although the half
// message does not name the tenant. The next attempt replaces the fence.
func TestTenantsFence(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	clients := newTenantsEnv(t, e)
	keys := "TXSVC_API_KEYS_FILE=" + clients["none"].keys

	dying := e.Start(keys, "TXSVC_FAILPOINT=half-sent@1").Ready()
	request := dying.Request("/v1/transactions", noteRequest("n-1", 1))
	request.Header.Set("Authorization", "Bearer "+clients["acme"].key)
	if a, err := dying.Do(request); err == nil {
		t.Fatalf("got an answer from a dead process: %s", a.Raw)
	}
	dying.AwaitDeath()

	s := e.Start(keys).Ready()
	for _, c := range clients {
		c.url = s.URL
	}

	var fence rawAnswer
	await.Success(t, 20*time.Second, func() error {
		fence = clients["acme"].get("n-1")
		if !bytes.Contains([]byte(fence.body), []byte(`"abandoned"`)) {
			return fmt.Errorf("the half message is not given up yet: %s", fence.body)
		}
		return nil
	})
	if got := fence.transaction(); got["id"] != "n-1" || got["tenant"] != "acme" {
		t.Errorf("the fence: got %s", fence.body)
	}

	if got := clients["operator"].get("acme/n-1"); got.transaction()["id"] != "n-1" ||
		got.transaction()["tenant"] != "acme" {
		t.Errorf("the fence, for an operator: got %s, want that of the tenant", got.body)
	}
	for name, id := range map[string]string{"acme.b": "n-1", "none": "acme/n-1", "operator": "n-1"} {
		if a := clients[name].get(id); a.status != http.StatusNotFound {
			t.Errorf("the fence, for %s: got %s", name, a.body)
		}
	}

	if a := clients["acme"].post("n-1", 2); a.status != http.StatusCreated || a.replayed() ||
		a.transaction()["tenant"] != "acme" {
		t.Errorf("the next attempt: got %+v", a)
	}
	if a := clients["operator"].get("acme/n-1"); a.transaction()["state"] != "committed" ||
		a.transaction()["tenant"] != "acme" {
		t.Errorf("the row in the fence's place: got %s", a.body)
	}
}

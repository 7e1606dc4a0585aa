//go:build full || long

package manual

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestShopExample runs the test of examples/shop, and reads the shop's events.
func TestShopExample(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile("../../../examples/shop/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}

	e := servicetest.NewEnv(t)
	e.Exec(read("tables.sql"))
	e.Config = e.WriteConfig(strings.ReplaceAll(read("shop.yaml"), "shop-events", e.Topic))
	s := e.Start().Ready()

	cmd := await.Command(t, "../../../examples/shop/test.sh")
	cmd.Env = append(os.Environ(), "TXSVC_URL="+s.URL, "TXSVC_API_KEY=none", "TXSVC_DATABASE_URL="+e.DatabaseURL,
		"PATH="+filepath.Dir(s.Cmd.Path)+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("got %s (%v), want success", out, err)
	}

	// Half an hour passes for the unpaid order.
	e.Exec(`UPDATE txsvc.transactions SET deliver_at = now() WHERE delivery = 'scheduled'`)
	e2e.AwaitNothingUnsent(e)

	tags := make(map[string]int)
	for _, copies := range e.Visible() {
		tags[copies[0].Properties.Get("TAGS")] += len(copies)
	}
	eachOnce := tags["paid"] == 1 && tags["expired"] == 1 && tags["due"] == 1
	if len(tags) != 4 || tags["placed"] != 2 || !eachOnce {
		t.Errorf("got the tags %v, want placed twice, and paid, expired and due once", tags)
	}
}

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

// killJobsAtExit ends the programs that a failing script has put in the background.
const killJobsAtExit = `trap 'kill $(jobs -p) 2>/dev/null || true' EXIT` + "\n"

// TestTutorial runs all commands in docs/tutorial.md in their order, like a
// reader. The service restarts with another configuration in the middle, and is
// killed at the end.
func TestTutorial(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	home := t.TempDir()
	if err := os.CopyFS(filepath.Join(home, "examples", "consumer-inbox"), os.DirFS(e2e.InboxExample)); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(filepath.Join(home, "clients", "inbox"), os.DirFS(filepath.Dir(e2e.InboxFile))); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(home, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(path, filepath.Join(home, "bin", "txsvc")); err != nil {
		t.Fatal(err)
	}

	var parts [][]string // the commands after each start of the service
	var starts []string
	for _, block := range e2e.Fenced(t, "docs/tutorial.md", "sh") {
		if block == "make run\n" || strings.HasPrefix(block, "bin/txsvc dev ") {
			starts = append(starts, block)
			parts = append(parts, nil)
			continue
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], block)
	}

	want := [][]string{
		{
			"offset 0  shard_key customer-7", `"amount_minor": 450`, "customer-7  1       450",
			`"delivery":"delivered"`, "order-1  customer-7  450", "order-2  customer-7  900",
			"customer-7  2       1350", "points.change  points  sql",
		},
		{
			`"result":{"balance":1000}`, "there are not enough points", `"code":"rejected"`,
			"customer-7  1000", "id p-1", "PROVED",
		},
	}
	if len(parts) != len(want) || starts[1] != "bin/txsvc dev --no-examples --config shop.yaml\n" {
		t.Fatalf("got the starts %q, want two, the second with shop.yaml", starts)
	}

	for i, blocks := range parts {
		t.Run(strings.Fields("shipped own")[i], func(t *testing.T) {
			var args []string
			if i == 1 {
				args = []string{"--no-examples", "--config", filepath.Join(home, "shop.yaml")}
			}
			_, banner := e2e.StartDev(t, path, filepath.Join(home, ".txsvc"), args...)
			if got, want := strings.Contains(banner, "still has the example's tables"), i == 1; got != want {
				t.Errorf("warning about the example's tables: got %t, want %t\n%s", got, want, banner)
			}

			script := strings.ReplaceAll(strings.Join(blocks, ""), "127.0.0.1:8082", servicetest.FreeAddress(t))
			cmd := await.Command(t, "bash", "-eu", "-c", killJobsAtExit+script)
			cmd.Dir = home
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, servicetest.Tail(string(out), 6000))
			}

			// The rolled-back order, the refused request, and a false alarm after the restart.
			for _, unwanted := range []string{`"amount_minor": 9900`, "id p-2", "lost messages"} {
				if strings.Contains(string(out), unwanted) {
					t.Errorf("got %s, want no %q in it", out, unwanted)
				}
			}

			wantInOrder(t, string(out), want[i]...)
		})
	}
}

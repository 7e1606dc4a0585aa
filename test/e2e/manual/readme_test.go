//go:build full || long

package manual

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestReadme runs the commands in README.md and docs/api.md against the stack
// that `make run` starts. Then it runs the programs of examples/consumers there.
func TestReadme(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	pages := manual.Text(t, "../../../README.md") + manual.Text(t, "../../../docs/api.md")

	makefile, err := os.ReadFile("../../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(makefile), "exec bin/txsvc dev\n") {
		t.Error("make run does not start txsvc dev")
	}

	dir := filepath.Join(t.TempDir(), ".txsvc")
	addr, banner := e2e.StartDev(t, path, dir, "--ordered-groups", "ordered,node")
	for _, want := range []string{"http://" + addr + "/console", e2e.DevSetting(t, dir, "ROCKETMQ_PROXY")} {
		if !strings.Contains(banner, want) {
			t.Errorf("got the banner %s, want %s in it", banner, want)
		}
	}

	if out, err := servicetest.Command(t, nil, "doctor", "--dir", dir); err != nil {
		t.Errorf("doctor on a fresh txsvc dev: %v\n%s", err, out)
	}
	if out, err := servicetest.Command(t, nil, "topics", "create", "--dir", dir); err != nil ||
		!strings.Contains(out, "topic payments exists with 8 queues") {
		t.Errorf("topics create: got %s (%v), want the topics of txsvc dev", out, err)
	}

	var commands []string
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(pages, -1) {
		if strings.Contains(m[1], "curl") || strings.HasPrefix(m[1], "bin/txsvc ") {
			commands = append(commands, m[1])
		}
	}

	want := []string{
		`"delivery":"delivered"`,
		`"tag":"created"}`,
		"publish",
		`"state":"committed"`,
		`"reason":"fnv1a64(shard_key) mod 8 = 1","queues":8`,
		`"next_cursor":null`,
		`"mode":"async"`,
	}
	if len(commands) != len(want) {
		t.Fatalf("got %d blocks of commands, want %d", len(commands), len(want))
	}

	printed := make([]string, len(commands))
	for i, text := range commands {
		text = strings.ReplaceAll(text, "127.0.0.1:8080", addr)
		text = strings.ReplaceAll(text, ".txsvc/", dir+"/")
		text = regexp.MustCompile(`bin/txsvc \w+`).ReplaceAllString(text, "exec $0 --dir "+dir)
		text = strings.ReplaceAll(text, "bin/txsvc", path)
		printed[i] = runUntilPrinted(t, text, want[i])
		if !strings.Contains(printed[i], want[i]) {
			t.Errorf("%s\ngot %s, want %s in it", text, printed[i], want[i])
		}
	}

	shown := e2e.Fenced(t, "README.md", "json")
	if len(shown) != 2 {
		t.Fatalf("got the examples %q, want an answer and a message", shown)
	}
	for i := range shown {
		if got, want := withoutIDsAndTimes(t, printed[i]), withoutIDsAndTimes(t, shown[i]); got != want {
			t.Errorf("got\n%s\nwant the README's\n%s", got, want)
		}
	}

	const published = `{"order": "order-2"}`
	out := runUntilPrinted(t, "exec "+path+" tail orders --from-start --dir "+dir, published)
	if !strings.Contains(out, published) {
		t.Errorf("got %s, want the message of the README's SQL, %s", out, published)
	}

	t.Run("consumers", func(t *testing.T) {
		runDocumentedConsumers(t, &servicetest.Service{T: t, URL: "http://" + addr}, dir)
	})
}

// withoutIDsAndTimes returns JSON with sorted fields, and with a placeholder for
// each message id and each time.
func withoutIDsAndTimes(t *testing.T, text string) string {
	t.Helper()
	text = regexp.MustCompile(`"[0-9A-F]{32}"`).ReplaceAllString(text, `"ID"`)
	text = regexp.MustCompile(`"\d{4}-[\d-]+T[\d:.]+Z"`).ReplaceAllString(text, `"TIME"`)

	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	sorted, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}

	return string(sorted)
}

// runUntilPrinted runs a command until it has printed the text, or has ended, and
// returns what it printed.
func runUntilPrinted(t *testing.T, command, text string) string {
	t.Helper()
	cmd := exec.Command("bash", "-ec", command)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	limit := time.AfterFunc(30*time.Second, func() { _ = cmd.Process.Kill() })
	defer limit.Stop()

	var printed strings.Builder
	for buffer := make([]byte, 4096); !strings.Contains(printed.String(), text); {
		n, err := out.Read(buffer)
		printed.Write(buffer[:n])
		if err != nil {
			break
		}
	}

	_ = cmd.Process.Signal(os.Interrupt)
	_ = cmd.Wait()
	return printed.String()
}

package await

import (
	"os/exec"
	"testing"
	"time"
)

func TestCommandEnds(t *testing.T) {
	t.Parallel()

	// The child ends at its first write to the closed pipe.
	const child = `while echo >&2; do sleep 0.1; done`
	for name, script := range map[string]string{
		"in an endless loop":       `while true; do sleep 0.1; done`,
		"although it ignores TERM": `trap '' TERM; while true; do sleep 0.1; done`,
		"beside a remaining child": `(` + child + `) & exit 1`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			if _, err := command(t, 200*time.Millisecond, "sh", "-c", script).CombinedOutput(); err == nil {
				t.Error("got success, want an error")
			}
		})
	}
}

func TestExitKills(t *testing.T) {
	t.Parallel()

	cmd := exec.CommandContext(t.Context(), "sleep", "3600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	if err := exit(cmd, time.Millisecond); err == nil || err.Error() != "signal: killed" {
		t.Errorf("got %v, want signal: killed", err)
	}
}

//go:build full || long

package commands

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestCompletion loads the completion script in each installed shell, and
// completes a command line there.
func TestCompletion(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	for shell, ask := range map[string]string{
		"bash": `source <(txsvc completion bash); complete -p txsvc >/dev/null || exit 1
			COMP_WORDS=(txsvc tx re); COMP_CWORD=2; _txsvc; printf '%s\n' "${COMPREPLY[@]}"
			COMP_WORDS=(txsvc serve --log-format = ""); COMP_CWORD=4; _txsvc; printf '%s\n' "${COMPREPLY[@]}"`,
		// zsh has no completion without a terminal, so these functions replace
		// its own.
		"zsh": `compdef() { [[ $1 == _txsvc && $2 == txsvc ]] || exit 1 }
			_describe() { for each in "${(@P)2}"; do print -r -- "${each%%:*}"; done }
			_files() { print no words }
			source <(txsvc completion zsh)
			words=(txsvc tx re); CURRENT=3; _txsvc
			words=(txsvc serve --log-format ""); CURRENT=4; _txsvc`,
		"fish": `txsvc completion fish | source
			complete -C "txsvc tx re" | string replace -r '\t.*' ''
			complete -C "txsvc serve --log-format " | string replace -r '\t.*' ''; true`,
	} {
		t.Run(shell, func(t *testing.T) {
			program, err := exec.LookPath(shell)
			if err != nil {
				t.Fatal(err)
			}

			cmd := await.Command(t, program, "-c", ask)
			cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(path)+":"+os.Getenv("PATH"), "HOME="+t.TempDir())
			out, err := cmd.CombinedOutput()
			want := []string{"redeliver", "json", "text"}
			if err != nil || !slices.Equal(strings.Fields(string(out)), want) {
				t.Errorf("got %s (%v), want %q", out, err, want)
			}
		})
	}
}

//go:build full || long

package commands

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestCompletion loads the completion script in each installed shell, and
// completes a command line there. The script comes from a copy of the program
// that is gone by then, as after an upgrade by a package manager.
func TestCompletion(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	for shell, ask := range map[string]string{
		// Without a terminal, bash only tells which program it would ask.
		"bash": `source ./script; read -ra words < <(complete -p txsvc)
			COMP_LINE="txsvc tx re" "${words[-2]//\'}"; COMP_LINE="txsvc serve --log-format=" "${words[-2]//\'}"`,
		// zsh has no completion without a terminal, so this asks as its completer would.
		"zsh": `compdef() { [[ $2 == txsvc ]] && options_of_txsvc=${1#* } }
			source ./script
			COMP_LINE="txsvc tx re" compgen ${=options_of_txsvc} -- re
			COMP_LINE="txsvc serve --log-format " compgen ${=options_of_txsvc} -- ""`,
		"fish": `source ./script
			test (complete -C "txsvc check-config scr") = script; or echo "no file names"
			complete -C "txsvc tx re" | string replace -r '\t.*' ''
			complete -C "txsvc serve --log-format " | string replace -r '\t.*' ''; true`,
	} {
		t.Run(shell, func(t *testing.T) {
			const save = `mkdir "version 1" && cp "$0" "version 1" && "version 1/txsvc" completion "$1" >script &&
				rm -r "version 1" && exec "$1" -c "$2"`
			cmd := await.Command(t, "sh", "-c", save, path, shell, ask)
			cmd.Dir = t.TempDir()
			cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(path)+":"+os.Getenv("PATH"), "HOME="+t.TempDir())
			out, err := cmd.CombinedOutput()
			want := []string{"json", "redeliver", "text"}
			if err != nil || !slices.Equal(slices.Sorted(strings.FieldsSeq(string(out))), want) {
				t.Errorf("got %s (%v), want %q", out, err, want)
			}
		})
	}
}

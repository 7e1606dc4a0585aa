package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/alecthomas/kong"
	kongcompletion "github.com/jotaen/kong-completion"
	"github.com/posener/complete"
)

type completionCommand struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Run prints the script that makes the shell ask this program for completions.
func (c *completionCommand) Run(command *kong.Context, out output) error {
	name := filepath.Base(os.Args[0]) // a user's own program has another name

	var printed strings.Builder
	command.Stdout = &printed
	command.Exit = func(int) {}
	command.Model.Name = name

	if err := (&kongcompletion.Completion{Shell: c.Shell, Code: true}).Run(command); err != nil {
		return err
	}

	script := byName(printed.String(), name)
	if c.Shell == "fish" { // the other shells offer file names if there is no other word
		script += fmt.Sprintf("complete -F -c %s -n 'not count (__complete_%[1]s) >/dev/null'\n", name)
	}

	if out.json {
		return writeJSON(out.stdout, map[string]string{"script": script})
	}
	_, err := fmt.Fprint(out.stdout, script)
	return err
}

// byName lets a script call this program by its name, if PATH has that name. The
// library writes the file's path, which it does not quote, and which an upgrade
// can change.
func byName(script, name string) string {
	path, pathErr := os.Executable()
	if _, err := exec.LookPath(name); err != nil || pathErr != nil {
		return script
	}

	return strings.ReplaceAll(script, path, name)
}

// completeLine prints the words that can end a command line, if a shell has
// passed one in the variable COMP_LINE.
func completeLine(parser *kong.Kong) (asked bool, err error) {
	if os.Getenv("COMP_LINE") == "" {
		return false, nil
	}

	root, err := kongcompletion.Command(parser)
	if err != nil {
		return false, err
	}

	// The library does not know that a command takes the flags of its default command.
	for _, node := range parser.Model.Children {
		if command := root.Sub[node.Name]; node.DefaultCmd != nil {
			command.Flags = command.Sub[node.DefaultCmd.Name].GlobalFlags
			root.Sub[node.Name] = command
		}
	}

	shell := complete.New(parser.Model.Name, root)
	shell.Out = parser.Stdout

	return shell.Complete(), nil
}

package repo

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The project owns no account, domain or package under the name txsvc. Only the
// Go module's path and the Maven coordinates have such a name, and the manual
// points both to the reader's own copy.
var (
	foreignName = regexp.MustCompile(`(?i)` + strings.Join([]string{
		`\b(?:https?|ssh|git|oci|docker)://[\w@-]+\.[^\s"')]*txsvc`, // an address
		`git@[\w.-]+:txsvc`,
		`\btxsvc\.(?:github\.io|io|dev|com|org|net|cn)(?:[/"'\s)]|$)`, // a domain
		`\.(?:io|dev)/(?:\S*/)?txsvc`,                                 // an image in a public registry
		`(?:image:|repository:|docker (?:pull|run)(?: -\S+)*) +"?txsvc`,
		`(?:go (?:get|install|run)|git clone)(?: -\S+)* github\.com/txsvc`,
		`(?:GOPRIVATE=|=> )github\.com/txsvc`,
		`(?:npm|npx|pnpm|yarn|pip3?|uv|poetry|brew) (?:(?:install|add|i|-\S+) )*@?txsvc`,
		`helm (?:repo add txsvc|(?:install|upgrade|pull)(?: \S+)* txsvc/)`,
	}, "|"))

	// reservedHost matches the hosts that belong to nobody, or to the reader.
	reservedHost = regexp.MustCompile(`://(?:(?:[\w-]+\.)*(?:example(?:\.com)?|localhost)|127\.0\.0\.1)(?:[:/"'\s]|\.?$)`)
)

func usesForeignName(line string) bool {
	return strings.Contains(strings.ToLower(line), "txsvc") &&
		foreignName.MatchString(reservedHost.ReplaceAllString(line, " /"))
}

// No file fetches from a name that the project does not own, or sends a reader there.
func TestNoForeignNames(t *testing.T) {
	for _, file := range ownFiles(t) {
		if file == "test/repo/names_test.go" {
			continue
		}

		for i, line := range strings.Split(string(readFile(t, file)), "\n") {
			if usesForeignName(line) {
				t.Errorf("%s:%d: got %.200q, want the reader's own copy, as in docs/install.md", file, i+1, line)
			}
		}
	}
}

func TestForeignNamesAreRecognized(t *testing.T) {
	for line, want := range map[string]bool{
		"runbook_url: https://github.com/txsvc/txsvc/blob/main/docs/alerts.md": true,
		"scm:git:ssh://git@github.com/txsvc/txsvc.git":                         true,
		"git clone git@github.com:txsvc/txsvc":                                 true,
		"[docs](https://pypi.org/project/txsvc-client)":                        true,
		"see pkg.go.dev/github.com/txsvc/txsvc":                                true,
		`"$schema": "https://txsvc.io/kinds.json"`:                             true,
		"write to security@txsvc.dev":                                          true,
		"repository: ghcr.io/txsvc/txsvc":                                      true,
		"image: txsvc/txsvc:v1":                                                true,
		"docker run --rm txsvc":                                                true,
		"go install github.com/txsvc/txsvc/cmd/txsvc@v1.2.3":                   true,
		"go get -u github.com/txsvc/txsvc/client":                              true,
		"npm install @txsvc/client":                                            true,
		"pip install txsvc-client":                                             true,
		"helm install txsvc txsvc/txsvc":                                       true,

		`import "github.com/txsvc/txsvc/client"`:  false,
		"replace github.com/txsvc/txsvc => ../..": false,
		"<groupId>io.github.txsvc</groupId>":      false,
		"image: registry.example/txsvc:v0.1.0":    false,
		"https://git.example/team/txsvc":          false,
		"http://127.0.0.1:3000/d/txsvc":           false,
		"pip install ./txsvc_client-*.whl":        false,
	} {
		if got := usesForeignName(line); got != want {
			t.Errorf("%s: got %t, want %t", line, got, want)
		}
	}
}

// Without its replace line, a module that requires txsvc would download it.
func TestModulesUseThisCopy(t *testing.T) {
	required := regexp.MustCompile(`github\.com/txsvc/txsvc v`)
	replaced := regexp.MustCompile(`(?m)^replace github\.com/txsvc/txsvc => \.\.`)

	var requiring []string
	for _, file := range ownFiles(t) {
		if filepath.Base(file) != "go.mod" || !required.Match(readFile(t, file)) {
			continue
		}

		requiring = append(requiring, file)
		if !replaced.Match(readFile(t, file)) {
			t.Errorf("%s: got no line that replaces txsvc with this directory", file)
		}
	}

	if !slices.Contains(requiring, "examples/custom/go.mod") {
		t.Errorf("got the modules %q, want examples/custom among them", requiring)
	}
}

// ownFiles returns the paths of all files, except those that tools have written.
func ownFiles(t *testing.T) (files []string) {
	t.Helper()
	written := []string{".git", ".txsvc", ".venv", "bin", "dist", "node_modules", "target"}

	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(written, entry.Name()):
			return fs.SkipDir
		case entry.Type().IsRegular() && filepath.Ext(path) != ".test":
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return files
}

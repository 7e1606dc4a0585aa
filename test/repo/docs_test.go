package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manual"
)

const root = "../../"

var (
	fence    = regexp.MustCompile("(?s)```.*?```")
	link     = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	testName = regexp.MustCompile(`\b(?:Test|Fuzz)[A-Z]\w+`)
)

// pages returns the texts of all documents, by their paths from the root of the
// repository.
func pages(t *testing.T) map[string]string {
	t.Helper()

	texts := map[string]string{}
	for _, pattern := range []string{
		"*.md", "docs/*.md", "docs/internals/*.md", "examples/*/*.md", ".github/*.md",
		"clients/*.md", "clients/spring/*.md", "deploy/helm/*/*.md", "test/e2e/*.md",
	} {
		found, err := filepath.Glob(root + pattern)
		if err != nil {
			t.Fatal(err)
		}

		for _, path := range found {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			texts[strings.TrimPrefix(path, root)] = string(text)
		}
	}

	if len(texts) < 10 {
		t.Fatalf("got %d documents, want at least 10", len(texts))
	}
	return texts
}

// anchors returns the anchors that GitHub gives a document's headings.
func anchors(text string) (list []string) {
	for _, m := range heading.FindAllStringSubmatch(fence.ReplaceAllString(text, ""), -1) {
		list = append(list, manual.Anchor(m[1]))
	}
	return list
}

// TestLinks: each link in a document leads to a file that exists, and to a
// heading in that file.
func TestLinks(t *testing.T) {
	texts := pages(t)
	for page, text := range texts {
		for _, m := range link.FindAllStringSubmatch(fence.ReplaceAllString(text, ""), -1) {
			path, anchor, _ := strings.Cut(m[1], "#")
			if strings.Contains(m[1], "://") {
				continue
			}

			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}

			if _, err := os.Stat(root + target); err != nil {
				t.Errorf("%s: the link %s leads nowhere", page, m[1])
			} else if anchor != "" && !slices.Contains(anchors(texts[target]), anchor) {
				t.Errorf("%s: the link %s leads to no heading", page, m[1])
			}
		}
	}
}

// sources returns the text of all Go files whose names have this ending.
func sources(t *testing.T, suffix string) string {
	t.Helper()

	var all strings.Builder
	for _, dir := range []string{"internal", "test", "producer", "migrations", "examples", "cmd"} {
		err := filepath.WalkDir(root+dir, func(path string, _ os.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, suffix) {
				return err
			}

			text, err := os.ReadFile(path)
			all.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	return all.String()
}

// TestNamedTestsExist: every test that a document names exists.
func TestNamedTestsExist(t *testing.T) {
	tests := sources(t, "_test.go")
	for page, text := range pages(t) {
		for _, name := range testName.FindAllString(text, -1) {
			if !strings.Contains(tests, "func "+name+"(") {
				t.Errorf("%s names %s, and there is no such test", page, name)
			}
		}
	}
}

// TestNamedVariablesExist: the code reads every environment variable that a
// document names.
func TestNamedVariablesExist(t *testing.T) {
	code := sources(t, ".go")
	named := regexp.MustCompile(`\bTXSVC_[A-Z_]+[A-Z]\b`)
	for page, text := range pages(t) {
		for _, name := range named.FindAllString(text, -1) {
			if !strings.Contains(code, name) {
				t.Errorf("%s names %s, and no code reads it", page, name)
			}
		}
	}
}

// TestNamedTargetsExist: every `make TARGET` in a document is a target in the
// Makefile.
func TestNamedTargetsExist(t *testing.T) {
	makefile, err := os.ReadFile(root + "Makefile")
	if err != nil {
		t.Fatal(err)
	}

	named := regexp.MustCompile("(?m)(?:^|`| )make ([a-z]+)\\b(?:`| +FAULTS|$|  )")
	for page, text := range pages(t) {
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			if !regexp.MustCompile(`(?m)^` + m[1] + `:`).Match(makefile) {
				t.Errorf("%s names make %s, and there is no such target", page, m[1])
			}
		}
	}
}

func readFile(t *testing.T, file string) []byte {
	t.Helper()

	text, err := os.ReadFile(root + file)
	if err != nil {
		t.Fatal(err)
	}

	return text
}

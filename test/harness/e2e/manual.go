package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manual"
)

// CellsSection is the section of the manual on several databases.
const CellsSection = "docs/deploy.md#scale-beyond-one-database"

// Fenced returns the code blocks of a page in one language.
func Fenced(t *testing.T, page, language string) []string {
	t.Helper()
	return manual.Blocks(t, "../../../"+page, language)
}

// The inbox's SQL file, and the example that uses it.
const (
	InboxFile    = "../../../clients/inbox/inbox.sql"
	InboxExample = "../../../examples/consumer-inbox"
)

// SQLOf returns the blocks of SQL in a page or section.
func SQLOf(t *testing.T, page string) []string {
	t.Helper()
	return manual.Blocks(t, "../../../"+page, "sql")
}

// CopyProject copies the sources of a project in clients/spring out of the checkout.
func CopyProject(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../../clients/spring/"+name)); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(dir + "/target"); err != nil {
		t.Fatal(err)
	}

	return dir
}

// AssertHasCode checks that a file has the code, with any indentation.
func AssertHasCode(t *testing.T, path, code string) {
	t.Helper()
	text, err := os.ReadFile(path)

	words := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	if err != nil || !strings.Contains(words(string(text)), words(code)) {
		t.Errorf("%s lacks this code of the manual (%v):\n%s", path, err, code)
	}
}

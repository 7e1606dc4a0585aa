package repo

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	startsLoop = regexp.MustCompile(`pause\.(Loop|Every|Later|Staggered)\(|for pause\.Until\(`)
	// Commands such as txsvc verify and txsvc reconcile are no part of the service.
	isCommand = regexp.MustCompile(`^internal/(cli/|tools/verify/|server/reconcile\.go)`)
)

// TestPacingListsEachLoop: the page on pacing links to each file of the service that
// starts a loop.
func TestPacingListsEachLoop(t *testing.T) {
	page := string(readFile(t, "docs/internals/pacing.md"))

	files := 0
	err := fs.WalkDir(os.DirFS(root), "internal", func(path string, _ fs.DirEntry, err error) error {
		isSource := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if err != nil || !isSource || isCommand.MatchString(path) || !startsLoop.Match(readFile(t, path)) {
			return err
		}

		files++
		if !strings.Contains(page, "(../../"+path+")") {
			t.Errorf("%s starts a loop, and docs/internals/pacing.md does not list it", path)
		}
		return nil
	})
	if err != nil || files == 0 {
		t.Errorf("got %d files with loops and the error %v, want some files", files, err)
	}
}

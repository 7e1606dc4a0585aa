package repo

import (
	"bytes"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestShortStartsNoServer keeps `go test -short ./...` free of servers and Java.
// Package stacktest skips the tests that ask it for a server, so only the tests
// and helpers that start one in another way need a look.
func TestShortStartsNoServer(t *testing.T) {
	laterTier := regexp.MustCompile(`\A//go:build .*\b(full|long)\b`)
	starts := regexp.MustCompile(`\b(devstack\.(Start|\w*Classpath)|StartTemporary|mariadb\.Start)\(` +
		`|Command(Context)?\([^\n]*"(java|javac|mvn|postgres|pgbouncer|dev)"`)

	starters := 0
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		if path == "test/tools" { // a module of its own, in the second tier
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}

		text := readFile(t, path)
		if !bytes.Contains(text, []byte(`"testing"`)) || laterTier.Match(text) {
			return nil
		}
		call := starts.Find(text)
		if call == nil {
			return nil
		}

		starters++
		if !bytes.Contains(text, []byte("SkipIfShort(")) {
			t.Errorf("%s has %s…, want a call of stacktest.SkipIfShort before it", path, call)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if starters == 0 {
		t.Error("found no test that starts a server itself, want those of internal/tools/devstack")
	}
}

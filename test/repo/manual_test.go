package repo

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/manual"
)

// forContributors reports whether a page may explain the inner workings and
// name tests. All other pages are for users.
func forContributors(page string) bool {
	return strings.HasPrefix(page, "docs/internals/") ||
		page == "CONTRIBUTING.md" || page == ".github/PULL_REQUEST_TEMPLATE.md"
}

// innerWord matches the terms of docs/internals/protocol.md that users do not
// need. "Line" and "claim" also have everyday meanings, so only their inner uses
// match.
var innerWord = regexp.MustCompile(`(?i)\b(?:watermarks?|fenc(?:e|es|ed|ing)|index probes?|` +
	`tracked rows?|delivered marks?|` +
	`(?:place|head) (?:in|of) (?:a|the|its|their) line|lines? of (?:an? |the )?(?:ordered|shard key|key)|` +
	`claim(?:s|ed)? (?:an? |the |its )?(?:rows?|leases?|messages?))\b`)

// TestPagesForUsers: pages for users have no inner words and no names of tests.
// A command that repeats a measurement may name its test.
func TestPagesForUsers(t *testing.T) {
	command := regexp.MustCompile("go test [^`\n]*")
	for page, text := range pages(t) {
		if forContributors(page) {
			continue
		}

		prose := inlineCode.ReplaceAllString(fence.ReplaceAllString(text, ""), "code")
		if words := innerWord.FindAllString(strings.Join(strings.Fields(prose), " "), -1); words != nil {
			t.Errorf("%s has the inner words %q; say what the user sees instead", page, words)
		}
		if names := testName.FindAllString(command.ReplaceAllString(text, ""), -1); names != nil {
			t.Errorf("%s names the tests %q", page, names)
		}
	}
}

// TestLongestRequest: docs/api.md has the limits that the code computes.
func TestLongestRequest(t *testing.T) {
	longest := func(timeout time.Duration) float64 {
		slowest := &txn.Kind{Timeout: timeout}
		slowest.Ordered = true
		slowest.Fallback = txn.FallbackOutbox

		return math.Ceil(txn.DefaultTiming().AnswerTimeout([]*txn.Kind{slowest}).Seconds())
	}

	usual := longest(txn.DefaultLocalTimeout)
	want := fmt.Sprint([]float64{
		txn.DefaultLocalTimeout.Seconds(), usual, longest(txn.DefaultLocalTimeout+time.Second) - usual,
	})

	text := manual.Text(t, root+"docs/api.md#how-long-a-request-takes")
	if got := fmt.Sprint(number.FindAllString(text, -1)); got != want {
		t.Errorf("got the seconds %s, want %s", got, want)
	}
}

// TestLinksFromCode: Go code, the files in deploy and openapi.yaml refer only
// to pages and headings that exist.
func TestLinksFromCode(t *testing.T) {
	texts := pages(t)
	reference := regexp.MustCompile(`\b(docs/(?:internals/)?[\w-]+\.md)(?:#([\w-]+))?`)

	anchored := 0
	for _, file := range filesWithLinks(t) {
		// The pattern is slow on whole files, so it gets only these lines.
		lines := slices.DeleteFunc(strings.Split(string(readFile(t, file)), "\n"), func(line string) bool {
			return !strings.Contains(line, "docs/")
		})

		for _, m := range reference.FindAllStringSubmatch(strings.Join(lines, "\n"), -1) {
			text, found := texts[m[1]]
			switch {
			case !found:
				t.Errorf("%s: %s is no page", file, m[0])
			case m[2] == "":
			case slices.Contains(anchors(text), m[2]):
				anchored++
			default:
				t.Errorf("%s: %s leads to no heading", file, m[0])
			}
		}
	}

	if anchored < 30 {
		t.Errorf("got %d links to headings, want at least 30, because each alert has one", anchored)
	}
}

// filesWithLinks returns the paths of all Go files, the files in deploy, and
// openapi.yaml.
func filesWithLinks(t *testing.T) []string {
	t.Helper()

	files := []string{"openapi.yaml"}
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != "." && (entry.Name()[0] == '.' || entry.Name() == "node_modules"):
			return fs.SkipDir
		case entry.Type().IsRegular() && (filepath.Ext(path) == ".go" || strings.HasPrefix(path, "deploy/")):
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return files
}

// roundingCast matches a direct cast of jsonb to an integer type.
var roundingCast = regexp.MustCompile(`(?i)(?:(?:->|#>) *'[^']*' *(?:\) *::|as )|'\] *\)? *::) *(?:big|small)?int`)

// TestExamplesDoNotRound: readers copy the examples, and PostgreSQL rounds a
// fraction that is cast from jsonb to an integer.
func TestExamplesDoNotRound(t *testing.T) {
	texts := pages(t)
	texts["the YAML files of the program and the examples"] = sources(t, ".yaml")
	texts["the values for Kubernetes"] = string(readFile(t, "deploy/kubernetes/values.yaml"))

	for name, text := range texts {
		if casts := roundingCast.FindAllString(text, -1); casts != nil {
			t.Errorf("%s: got the casts %q, want ::text before the integer type", name, casts)
		}
	}
}

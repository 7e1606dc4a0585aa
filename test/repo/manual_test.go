package repo

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/manual"
)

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

// TestSizingIsGenerous: docs/production.md plans with more CPU time than any kind
// of the benchmark needs.
func TestSizingIsGenerous(t *testing.T) {
	const (
		sizing   = "docs/production.md#cpu-memory-and-connections"
		requests = "docs/benchmark.md#http-requests"
	)
	columns := map[string]int{"CPU of txsvc": 2, "CPU of PostgreSQL": 3, "CPU of the brokers": 4}

	for resource, column := range columns {
		plannedMillis := figure(t, cell(t, sizing, resource, 1))

		for _, contender := range []string{"`sql`:", "`ordered`:", "`outbox`:", "`go`:"} {
			if micros := figure(t, cell(t, requests, contender, column)); micros > 1000*plannedMillis {
				t.Errorf("%s: got %g ms, want at least the %g µs of %s", resource, plannedMillis, micros, contender)
			}
		}
	}
}

// figure returns the first number of a text.
func figure(t *testing.T, text string) float64 {
	t.Helper()

	value, err := strconv.ParseFloat(strings.ReplaceAll(number.FindString(text), ",", ""), 64)
	if err != nil {
		t.Fatalf("got %q, want a figure", text)
	}

	return value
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

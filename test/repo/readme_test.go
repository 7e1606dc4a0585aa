package repo

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manual"
)

var (
	diagram    = regexp.MustCompile("(?s)```mermaid.*?```")
	inlineCode = regexp.MustCompile("`[^`]+`")
	number     = regexp.MustCompile(`\d+(?:[.,]\d+)*`)
)

// TestReadmeInChinese: the translation has the same commands, figures and links
// as the README, in the same order.
func TestReadmeInChinese(t *testing.T) {
	// The labels of a diagram are translated, and each page links to the other page.
	read := func(page, other string) string {
		text := diagram.ReplaceAllString(string(readFile(t, page)), "")
		top, _, _ := strings.Cut(text, "\n## ")
		if !strings.Contains(top, "]("+other+")") {
			t.Errorf("%s: got no link to %s at the top", page, other)
		}
		return strings.Replace(text, "]("+other+")", "]", 1)
	}

	english := read("README.md", "README.zh-CN.md")
	chinese := read("README.zh-CN.md", "README.md")

	compare := func(what string, pattern *regexp.Regexp) {
		got := pattern.FindAllString(chinese, -1)
		want := pattern.FindAllString(english, -1)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("README.zh-CN.md: got the %s\n%q, want\n%q", what, got, want)
		}

		english = pattern.ReplaceAllString(english, "")
		chinese = pattern.ReplaceAllString(chinese, "")
	}

	compare("code blocks", fence)
	compare("inline code", inlineCode)
	compare("links", link)
	compare("figures", number)
}

// TestReadmeFigures: each measured figure of the README is the figure of the
// same contender on the page that reports the measurement.
func TestReadmeFigures(t *testing.T) {
	const (
		readme   = "README.md#beside-javas-producer-and-debezium"
		requests = "docs/benchmark.md#http-requests"
		backlog  = "docs/benchmark.md#messages-that-are-published-in-sql"
		powerCut = "docs/faults.md#beside-java-and-debezium"
	)

	at := func(section, row string, column int) string { return number.FindString(cell(t, section, row, column)) }
	want := []string{
		at(requests, "`sql`", 1), at(requests, "`outbatch`", 1), at(requests, "`tuned`", 1),
		at(requests, "`sql`", 5), at(requests, "`outbox`", 5), at(requests, "`tuned`", 5),
		at(backlog, "backlog, messages", 1), at(backlog, "backlog, messages", 2),
		at(powerCut, "txsvc", 1), at(powerCut, "txsvc", 3), at(powerCut, "Java", 3), at(powerCut, "Debezium", 3),
		at(powerCut, "txsvc", 4), at(powerCut, "Java", 4), at(powerCut, "Debezium", 4),
	}

	_, table, _ := strings.Cut(manual.Text(t, root+readme), "\n|")
	if got := number.FindAllString(link.ReplaceAllString(table, ""), -1); !slices.Equal(got, want) {
		t.Errorf("%s: got the figures %q, want %q", readme, got, want)
	}
}

// TestReadmeFaults: the README reports the fault suite's losses for each way of
// sending, and the slowest recoveries from a broker's outage and power cut.
func TestReadmeFaults(t *testing.T) {
	const (
		readme    = "README.md#tested-under-faults"
		faults    = "docs/faults.md#results"
		incidents = "docs/benchmark.md#incidents"
		direct    = "txsvc, connected directly"
		committed = 1
		lost      = 3
	)

	ways := []string{
		direct,
		"txsvc, behind a proxy, to a `FIFO`",
		"txsvc, behind a proxy, to a `TRANSACTION`",
		"package `producer`",
	}

	var want []string
	for _, way := range ways {
		want = append(want, cell(t, faults, way, committed), cell(t, faults, way, lost))
	}
	want = append(want, largest(t, incidents, "broker down for 60 s"), largest(t, incidents, "broker's power cut"))

	text := link.ReplaceAllString(manual.Text(t, root+readme), "")
	if got := number.FindAllString(text, -1); !slices.Equal(got, want) {
		t.Errorf("%s: got the figures %q, want %q", readme, got, want)
	}

	if got := cell(t, faults, direct, lost); got != "0" {
		t.Errorf("%s: got %s lost messages, want 0, as the README promises", faults, got)
	}
}

// TestReadmeSpringCall: the README shows an example of docs/java.md, and
// TestSpring in test/e2e/manual runs the call in that example.
func TestReadmeSpringCall(t *testing.T) {
	const tested = "clients/spring/shop/src/test/java/shop/SwitchTest.java"

	shown := manual.Blocks(t, root+"README.md", "java")
	if len(shown) != 1 || !slices.Contains(manual.Blocks(t, root+"docs/java.md", "java"), shown[0]) {
		t.Fatalf("got the examples %q, want one that is in docs/java.md", shown)
	}

	call := regexp.MustCompile(`txsvc\.publish\(.*`).FindString(shown[0])
	if call == "" || !strings.Contains(string(readFile(t, tested)), call) {
		t.Errorf("got the call %q, want one that is in %s", call, tested)
	}
}

// largest returns the largest figure in the table column that has this title.
func largest(t *testing.T, section, title string) string {
	t.Helper()

	header, rows, found := strings.Cut(manual.Text(t, root+section), "| "+title+" |")
	if !found {
		t.Fatalf("%s: got no column %q", section, title)
	}
	column := strings.Count(header[strings.LastIndex(header, "\n")+1:], "|") + 1
	rows, _, _ = strings.Cut(strings.TrimSpace(rows), "\n\n")
	_, rows, _ = strings.Cut(rows, "---|\n")

	var largestText string
	var highest float64
	for row := range strings.Lines(rows) {
		text := strings.TrimSpace(strings.Split(row, "|")[column])
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			t.Fatalf("%s: got %q in the column %q, want a figure", section, text, title)
		}

		if value > highest {
			largestText, highest = text, value
		}
	}

	return largestText
}

// cell returns one column of the table rows that begin with the given text. If
// several rows match, they must agree.
func cell(t *testing.T, section, row string, column int) string {
	t.Helper()

	var values []string
	for line := range strings.Lines(manual.Text(t, root+section)) {
		if cells := strings.Split(line, "|"); strings.HasPrefix(line, "| "+row) && column+1 < len(cells) {
			values = append(values, strings.TrimSpace(cells[column+1]))
		}
	}

	values = slices.Compact(values)
	if len(values) != 1 {
		t.Fatalf("%s: got %q in column %d of the rows %q, want one value", section, values, column, row)
	}

	return values[0]
}

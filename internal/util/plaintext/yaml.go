package plaintext

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// Blank is a tab, or another character that looks like a space or like nothing.
// Line and Column count from 1.
type Blank struct {
	Line, Column int
	Cause        string // names the character, but no text around it
}

var (
	// blankOrText matches a quoted text, a comment, or else a blank in its group.
	blankOrText = regexp.MustCompile(`"[^"]*"|'[^']*'|(?:^|[ \t]+)#.*|([^\P{Zs} ]|[\t\p{Cf}])`)
	blockHeader = regexp.MustCompile(`(^| )[|>][-+0-9]* *(#.*)?\r?\n?$`)
)

// BlankInYAML returns the first blank in the structure of a YAML text, that is,
// outside of comments, quotes and blocks of text. A parser often notices such a
// character only lines later, so callers name it beside the parser's error.
func BlankInYAML(text string) (Blank, bool) {
	number := 0
	headerIndent := -1 // within a block of text: the indentation of the line that began it
	for line := range strings.Lines(text) {
		number++
		indent := len(line) - len(strings.TrimLeft(line, " "))
		if strings.TrimSpace(line) == "" || headerIndent >= 0 && indent > headerIndent {
			continue
		}

		headerIndent = -1
		if blockHeader.MatchString(line) {
			headerIndent = indent
		}

		if offset, cause := firstBlank(line); cause != "" {
			return Blank{Line: number, Column: utf8.RuneCountInString(line[:offset]) + 1, Cause: cause}, true
		}
	}

	return Blank{}, false
}

func firstBlank(line string) (offset int, cause string) {
	for _, match := range blankOrText.FindAllStringSubmatchIndex(line, -1) {
		offset = match[2]
		if offset < 0 {
			continue
		}

		if line[offset] == '\t' {
			return offset, "here is a tab: YAML is indented with spaces"
		}
		if _, name := Find(line[offset:match[3]]); name != "" {
			return offset, "here is the character " + name
		}
	}

	return 0, ""
}

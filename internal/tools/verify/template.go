package verify

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The placeholders of templates. Their values are ASCII without characters that
// JSON escapes, so they may stand inside strings. The value of n is a number.
const (
	placeholderID        = "id"         // the transaction's id
	placeholderRun       = "run"        // the run's name
	placeholderN         = "n"          // the transaction's number, from 0 to count-1
	placeholderKey       = "shard_key"  // its shard key
	placeholderAnchor    = "anchor"     // the id of an order that was committed before the load began
	placeholderAnchorKey = "anchor_key" // the shard key of that order
	placeholderPad       = "pad:"       // {{pad:N}}: N letters
)

// valuePlaceholders are those whose value the plan computes.
var valuePlaceholders = []string{
	placeholderID, placeholderRun, placeholderN, placeholderKey, placeholderAnchor, placeholderAnchorKey,
}

// maxPad is the largest N in {{pad:N}}.
const maxPad = 4 << 20

// template is a text that is split at its placeholders.
type template struct {
	text  []string // the literal parts around the placeholders: len(names)+1 of them
	names []string
}

var placeholderPattern = regexp.MustCompile(`\{\{\s*([a-z_]+(?::[0-9]+)?)\s*\}\}`)

func parseTemplate(text string) (*template, error) {
	t := &template{}
	at := 0
	literal := ""
	text = strings.TrimSpace(text) // the service removes spaces around a JSON value

	for _, m := range placeholderPattern.FindAllStringSubmatchIndex(text, -1) {
		name := text[m[2]:m[3]]
		literal += text[at:m[0]]
		at = m[1]

		if size, ok := strings.CutPrefix(name, placeholderPad); ok {
			n, err := strconv.Atoi(size)
			if err != nil || n > maxPad {
				return nil, fmt.Errorf("{{%s}}: at most %d are allowed", name, maxPad)
			}
			literal += strings.Repeat("x", n)
			continue
		}

		if !slices.Contains(valuePlaceholders, name) {
			return nil, fmt.Errorf(
				"{{%s}} is no placeholder: there are id, run, n, shard_key, anchor, anchor_key, pad:N", name)
		}

		t.text = append(t.text, literal)
		t.names = append(t.names, name)
		literal = ""
	}
	t.text = append(t.text, literal+text[at:])

	if sample := t.appendTo(nil, func(string) string { return "1" }); !json.Valid(sample) {
		return nil, fmt.Errorf("it is not JSON once the placeholders are filled in: %.200s", sample)
	}

	return t, nil
}

// needs reports whether the template has one of these placeholders.
func (t *template) needs(names ...string) bool {
	return t != nil && slices.ContainsFunc(t.names, func(name string) bool { return slices.Contains(names, name) })
}

// appendTo appends the text with the values of the placeholders.
func (t *template) appendTo(b []byte, value func(name string) string) []byte {
	for i, name := range t.names {
		b = append(b, t.text[i]...)
		b = append(b, value(name)...)
	}
	return append(b, t.text[len(t.names)]...)
}

package sqltext

import (
	"slices"
	"strings"
)

// raiseWords are the words that can stand before the message of a RAISE.
var raiseWords = []string{"RAISE", "EXCEPTION", "WARNING", "NOTICE", "INFO", "LOG", "DEBUG"}

// WithoutProse returns the body of a function without its comments and the
// messages of RAISE. A body that it cannot read with certainty stays whole.
func WithoutProse(body string) string {
	if strings.Contains(body, `\'`) { // its meaning depends on standard_conforming_strings
		return body
	}

	var code strings.Builder
	s := scanner{text: body, allowPositional: true}
	for {
		previous := s.last
		t, err := s.next()
		if err != nil {
			return body
		}
		if t.kind == end {
			return code.String()
		}

		isMessage := body[t.begin] == '\'' && slices.Contains(raiseWords, upper(body, previous))
		if isMessage || t.begin > previous.end {
			code.WriteByte(' ')
		}
		if !isMessage {
			code.WriteString(body[t.begin:t.end])
		}
	}
}

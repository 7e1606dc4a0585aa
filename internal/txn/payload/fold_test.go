package payload

import (
	"testing"
	"unicode"
)

// Letters that encoding/json takes for the same have the same folded form.
func TestFoldedCoversGo(t *testing.T) {
	fold := func(r rune) string { return string(appendFolded(nil, []byte(string(r)))) }

	for r := range rune(unicode.MaxRune) {
		if other := unicode.SimpleFold(r); other != r && fold(r) != fold(other) {
			t.Errorf("got %q for %U and %q for %U, want the same", fold(r), r, fold(other), other)
		}
	}
}

package plaintext_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/util/plaintext"
)

func TestUTF8(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct{ file, text, place string }{
		"plain":                        {"a: ü\n", "a: ü\n", ""},
		"a byte order mark":            {"\xef\xbb\xbfa: ü", "a: ü", ""},
		"UTF-16 as Windows saves it":   {"\xff\xfea\x00:\x00\xfc\x00\x3d\xd8\x00\xde", "a:ü😀", ""},
		"UTF-16, the other byte first": {"\xfe\xff\x00a\x00:", "a:", ""},
		"UTF-16 without a mark":        {"a\x00:\x00", "", "1:2: "},
		"Windows-1252":                 {"a\nbü: \xfc", "", "2:5: "},
		"the same behind a mark":       {"\xef\xbb\xbfa\xfcb", "", "1:2: "},
		"the same in a large file":     {strings.Repeat("ü\n", 9000) + "\xfc\n", "", "9001:1: "},
		"one character":                {"a", "a", ""},
		"empty":                        {"", "", ""},
	} {
		want := "<nil>"
		if tc.place != "" {
			want = tc.place + plaintext.WrongEncoding
		}

		got, err := plaintext.UTF8([]byte(tc.file))
		if string(got) != tc.text || fmt.Sprint(err) != want {
			t.Errorf("%s: got %q, %v, want %q, %s", name, got, err, tc.text, want)
		}
	}
}

func TestBlankInYAML(t *testing.T) {
	t.Parallel()

	for text, want := range map[string]string{ // the place, or 0:0
		"a:\n\tb: 1":                            "2:1",
		"ü:\u00a0b":                             "1:3",
		"a: b\u200b":                            "1:5",
		"a: b\t# c\td":                          "0:0",
		"a: 'b\tc'\nd: \"\u00a0\"":              "0:0",
		"a: 数量，不足 – “x”":                        "0:0",
		"a: |-\r\n  b\tc\r\n\r\n  \td\r\ne:\tf": "5:3",
	} {
		blank, _ := plaintext.BlankInYAML(text)
		if got := fmt.Sprintf("%d:%d", blank.Line, blank.Column); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestFind(t *testing.T) {
	t.Parallel()

	for text, want := range map[string]string{
		"größe":    "",
		"a\u00a0b": "U+00A0, a no-break space, in the place of a space",
		"“x”":      `U+201C, a typographic quote, in the place of "`,
		"ｐay":      "U+FF50, a wide character, in the place of p",
		"a\u200bb": "U+200B, an invisible space",
	} {
		if _, got := plaintext.Find(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

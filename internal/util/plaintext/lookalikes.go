package plaintext

import "fmt"

// lookalikes are characters that readers mistake for others, each with its own
// name and the name of the other one.
var lookalikes = map[rune][2]string{
	'\u00a0': {"a no-break space", "a space"},
	'\u2007': {"a figure space", "a space"},
	'\u202f': {"a narrow no-break space", "a space"},
	'\u2009': {"a thin space", "a space"},
	'\u3000': {"an ideographic space", "a space"},
	'\u200b': {"an invisible space", "nothing"},
	'\u2060': {"an invisible joiner", "nothing"},
	'\ufeff': {"a byte order mark", "nothing"},
	'\u00ad': {"a soft hyphen", "nothing"},
	'\u200e': {"an invisible mark", "nothing"},
	'\u200f': {"an invisible mark", "nothing"},
	'\u201c': {"a typographic quote", `"`},
	'\u201d': {"a typographic quote", `"`},
	'\u201e': {"a typographic quote", `"`},
	'\u00ab': {"a typographic quote", `"`},
	'\u00bb': {"a typographic quote", `"`},
	'\u2018': {"a typographic quote", "'"},
	'\u2019': {"a typographic quote", "'"},
	'\u201a': {"a typographic quote", "'"},
	'\u2010': {"a typographic hyphen", "-"},
	'\u2011': {"a no-break hyphen", "-"},
	'\u2013': {"a dash", "-"},
	'\u2014': {"a dash", "-"},
	'\u2212': {"a minus sign", "-"},
}

// Lookalike describes a character that looks like another one, or is invisible.
// For all other characters it returns "".
func Lookalike(r rune) string {
	if r < 0x80 {
		return ""
	}
	if r >= '\uff01' && r <= '\uff5e' { // wide forms of ASCII characters
		return fmt.Sprintf("U+%04X, a wide character, in the place of %c", r, r-'\uff01'+'!')
	}

	description := lookalikes[r][0]
	resembles := lookalikes[r][1]
	switch {
	case description == "":
		return ""
	case resembles == "nothing":
		return fmt.Sprintf("U+%04X, %s", r, description)
	default:
		return fmt.Sprintf("U+%04X, %s, in the place of %s", r, description, resembles)
	}
}

// Find returns the offset and the description of the first lookalike in the
// text, or -1.
func Find(text string) (offset int, name string) {
	for i, r := range text {
		if name := Lookalike(r); name != "" {
			return i, name
		}
	}
	return -1, ""
}

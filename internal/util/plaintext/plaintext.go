// Package plaintext reads text that people wrote with editors and word
// processors. It decodes files, and names characters that look like others.
package plaintext

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns the text of r in UTF-8, without a byte order mark. The text
// must be UTF-8, or UTF-16 with such a mark. At any other byte, the reader fails.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, transform.Chain(unicode.BOMOverride(transform.Nop), encoding.UTF8Validator))
}

// Read returns all that [NewReader] reads. A wrong byte, or a zero, causes an
// *EncodingError.
func Read(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(NewReader(r))

	before, _, hasZero := bytes.Cut(text, []byte{0})
	if hasZero || errors.Is(err, encoding.ErrInvalidUTF8) {
		return nil, &EncodingError{
			Line:   1 + bytes.Count(before, []byte("\n")),
			Column: 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]),
		}
	}

	return text, err
}

// UTF8 is like [Read], for the content of a file.
func UTF8(file []byte) ([]byte, error) { return Read(bytes.NewReader(file)) }

// ReadFile is like [Read], and its errors name the file.
func ReadFile(path string) ([]byte, error) {
	file, err := os.ReadFile(path) //nolint:gosec // the operator names it
	if err != nil {
		return nil, err
	}

	text, err := UTF8(file)
	if err != nil {
		return nil, fmt.Errorf("%s:%w", path, err)
	}

	return text, nil
}

// WrongEncoding is the cause of each EncodingError.
const WrongEncoding = "this character is not UTF-8 text; save the file as UTF-8 " +
	"(Windows' editors call another encoding ANSI)"

// EncodingError is the place of a byte that is not UTF-8 text.
type EncodingError struct{ Line, Column int }

// Error returns the place, as in "3:12", and says how to fix the file.
func (e *EncodingError) Error() string {
	return fmt.Sprintf("%d:%d: %s", e.Line, e.Column, WrongEncoding)
}

package strictjson

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"strconv"
)

// Limits of a JSON value, because its consumers and PostgreSQL have limits,
// too. Many parsers stop at 64 to 1,000 levels. The type jsonb writes numbers
// without exponents, so the 9 bytes of 1e131071 become 131,072.
const (
	MaxDepth        = 128      // levels of arrays and objects
	MaxNumberLength = 1000     // characters of one number
	MaxExponent     = 400      // of one number, positive or negative; the largest double has 308
	MaxWrittenOut   = 16 << 20 // bytes that all numbers of a value may gain when they are written without exponents
)

// Check returns the first place where valid JSON exceeds a limit, relative to
// the value, or nil. It reads the value once, and allocates memory only for an
// error.
func Check(value []byte) *Error {
	depth := 0
	growth := 0

	for i := 0; i < len(value); i++ {
		switch c := value[i]; {
		case c == '"':
			for i++; i < len(value) && value[i] != '"'; i++ {
				if value[i] == '\\' {
					i++
				}
			}
		case c == '{' || c == '[':
			depth++
			if depth > MaxDepth {
				return tooDeep(pointerAt(value, i))
			}
		case c == '}' || c == ']':
			depth--
		case c == '-' || '0' <= c && c <= '9':
			start := i
			for i+1 < len(value) && isNumberByte(value[i+1]) {
				i++
			}

			number := value[start : i+1]
			length, ok := expandedLength(number)
			if !ok {
				return largeNumber(pointerAt(value, start))
			}

			growth += max(0, length-len(number))
			if growth > MaxWrittenOut {
				return &Error{Fault: LargeNumber, Pointer: pointerAt(value, start), Message: fmt.Sprintf(
					"the numbers up to here have more than %d bytes when they are written without exponents",
					MaxWrittenOut)}
			}
		}
	}

	return nil
}

func isNumberByte(c byte) bool {
	return '0' <= c && c <= '9' || c == '.' || c == 'e' || c == 'E' || c == '+' || c == '-'
}

// expandedLength returns the length of a number without an exponent, in bytes. It
// returns false if the number exceeds a limit.
func expandedLength(number []byte) (int, bool) {
	if len(number) > MaxNumberLength {
		return 0, false
	}

	mantissa := number
	exponent := 0
	if e := bytes.IndexAny(number, "eE"); e >= 0 {
		var err error
		exponent, err = strconv.Atoi(string(number[e+1:]))
		if err != nil || exponent > MaxExponent || exponent < -MaxExponent {
			return 0, false
		}
		mantissa = number[:e]
	}

	whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(mantissa, []byte("-")), []byte("."))
	const signAndPoint = 2
	return signAndPoint + max(len(whole)+exponent, 1) + max(len(fraction)-exponent, 0), true
}

// pointerAt returns the JSON Pointer of the value that begins at the offset.
func pointerAt(value []byte, offset int) string {
	decoder := jsontext.NewDecoder(bytes.NewReader(value),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

	pointer := ""
	for decoder.InputOffset() <= int64(offset) {
		if _, err := decoder.ReadToken(); err != nil {
			break
		}
		pointer = string(decoder.StackPointer())
	}
	return pointer
}

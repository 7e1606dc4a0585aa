package strictjson

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// Fault is a kind of mistake in JSON.
type Fault int

// The values of Error.Fault.
const (
	Empty         Fault = iota + 1 // there is no value
	InvalidJSON                    // the grammar is broken
	Truncated                      // the text ends before the value does
	InvalidUTF8                    // a string has bytes that are not UTF-8
	DuplicateName                  // an object has two members with the same name
	TooDeep                        // see MaxDepth
	LargeNumber                    // see MaxNumberLength, MaxExponent and MaxWrittenOut
	Trailing                       // something follows the value
)

// Error is a mistake in a text. The message does not repeat the text, because
// messages end up in logs.
type Error struct {
	Fault   Fault
	Pointer string // the JSON Pointer (RFC 6901) of the mistake; empty: the whole value
	Offset  int64  // in bytes; only with InvalidJSON, InvalidUTF8 and Trailing
	Message string
}

// Error returns the place and the message.
func (e *Error) Error() string { return strings.TrimSpace(e.Pointer + " " + e.Message) }

// toError turns an error of the tokenizer into an *Error.
func (r *Reader) toError(err error) *Error {
	syntaxErr, ok := errors.AsType[*jsontext.SyntacticError](err)
	if !ok { // io.EOF: the text is empty
		return &Error{Fault: Empty, Message: "there is no JSON value"}
	}

	pointer := string(syntaxErr.JSONPointer)
	offset := syntaxErr.ByteOffset
	switch {
	case errors.Is(err, jsontext.ErrDuplicateName):
		return &Error{Fault: DuplicateName, Pointer: pointer, Message: "is given more than once"}
	case errors.Is(err, io.ErrUnexpectedEOF):
		return &Error{Fault: Truncated, Pointer: pointer, Message: "the JSON ends before it is complete"}
	// The tokenizer's own limit of 10,000 levels, whose error is not exported.
	case strings.Contains(syntaxErr.Err.Error(), "max depth"):
		return tooDeep(pointer)
	case r.badUTF8(offset):
		return &Error{
			Fault:   InvalidUTF8,
			Pointer: pointer,
			Offset:  offset,
			Message: fmt.Sprintf("is not valid UTF-8, at byte %d", offset),
		}
	default:
		rest := r.data[min(int(offset), len(r.data)):]
		message := fmt.Sprintf("is not valid JSON, at byte %d", offset)
		if c, _ := utf8.DecodeRune(rest); plaintext.Lookalike(c) != "" {
			message += ": here is the character " + plaintext.Lookalike(c)
		}
		message += hintAt(rest)

		return &Error{Fault: InvalidJSON, Pointer: pointer, Offset: offset, Message: message}
	}
}

// commonMistakes are common mistakes that people bring from other formats.
var commonMistakes = []struct{ prefix, why string }{
	{"\x00", "JSON has no zero bytes; send it as UTF-8"},
	{"//", "JSON has no comments"},
	{"/*", "JSON has no comments"},
	{"#", "JSON has no comments"},
	{"'", "JSON has texts in double quotes"},
	{"```", "this line is Markdown, not JSON"},
	{"NaN", "JSON has no NaN"},
	{"Infinity", "JSON has no Infinity"},
	{"-Infinity", "JSON has no Infinity"},
	{"undefined", "JSON has no undefined, only null"},
	{"None", "JSON has no None, only null"},
	{"True", "JSON has true in small letters"},
	{"False", "JSON has false in small letters"},
}

// hintAt returns a hint to append to the error message if rest begins with a
// common mistake, and otherwise "".
func hintAt(rest []byte) string {
	for _, h := range commonMistakes {
		if bytes.HasPrefix(rest, []byte(h.prefix)) {
			return ": " + h.why
		}
	}

	if bytes.HasPrefix(rest, []byte(",")) {
		if next := bytes.TrimLeft(rest[1:], " \t\r\n"); len(next) > 0 && (next[0] == '}' || next[0] == ']') {
			return ": JSON has no comma after the last element"
		}
	}
	return ""
}

func (r *Reader) badUTF8(offset int64) bool {
	c, size := utf8.DecodeRune(r.data[min(int(offset), len(r.data)):])
	return c == utf8.RuneError && size == 1
}

func tooDeep(pointer string) *Error {
	return &Error{
		Fault:   TooDeep,
		Pointer: pointer,
		Message: fmt.Sprintf("is nested more than %d levels deep", MaxDepth),
	}
}

func largeNumber(pointer string) *Error {
	return &Error{Fault: LargeNumber, Pointer: pointer, Message: fmt.Sprintf(
		"is a number with too many digits: at most %d characters and an exponent of at most %d are taken",
		MaxNumberLength, MaxExponent)}
}

func trailing(offset int64) *Error {
	return &Error{
		Fault:   Trailing,
		Offset:  offset,
		Message: fmt.Sprintf("there is something after the JSON value, at byte %d", offset),
	}
}

// Package strictjson reads JSON that others wrote: bodies of requests,
// payloads, and JSON Schemas. It refuses a name that occurs twice in an object,
// bytes that are not UTF-8, anything after the value, and values that exceed
// the limits.
//
// Reader reads token by token, Builder makes a tree of Go values, and Check
// applies the limits to a value that nobody decodes.
package strictjson

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"sync"
)

// Reader reads one JSON value from memory. All errors of its methods are
// *Error, except those that a function of the caller returns. It is not safe
// for concurrent use.
type Reader struct {
	data   []byte
	json   jsontext.Decoder
	buffer bytes.Buffer
}

// readers are reused, because most of the cost of a Reader is the memory with
// which it finds duplicate names.
var readers = sync.Pool{New: func() any { return new(Reader) }}

// maxReusedSize is the length of the longest text after which a Reader is reused,
// in bytes. A longer text may have made the Reader itself large.
const maxReusedSize = 64 << 10

// Open returns a Reader for the text. The caller has to call Close.
func Open(text []byte) *Reader {
	r := readers.Get().(*Reader)                      //nolint:forcetypeassert // the pool holds nothing else
	r.reset(bytes.TrimPrefix(text, []byte("\ufeff"))) // RFC 8259 lets a parser ignore a byte order mark
	return r
}

func (r *Reader) reset(text []byte) {
	r.data = text
	r.buffer = *bytes.NewBuffer(text)
	r.json.Reset(&r.buffer)
}

// Close releases the Reader. Results of Raw stay valid.
func (r *Reader) Close() {
	if len(r.data) <= maxReusedSize {
		r.reset(nil)
		readers.Put(r)
	}
}

// Kind returns the first byte of the next value: {, [, ", t, f or n, and the
// digit '0' for every number. At the end of an object or array it returns } or
// ]. If nothing can be read, it returns the byte 0.
func (r *Reader) Kind() byte { return byte(r.json.PeekKind()) }

// Pointer returns the JSON Pointer (RFC 6901) of the value or name that was
// read last.
func (r *Reader) Pointer() string { return string(r.json.StackPointer()) }

// Each reads the object or array that comes next. It calls read for each member
// (name and value) or element.
func (r *Reader) Each(read func() error) error {
	if _, err := r.json.ReadToken(); err != nil {
		return r.toError(err)
	}
	if r.json.StackDepth() > MaxDepth {
		return tooDeep(r.Pointer())
	}

	for kind := r.Kind(); kind != '}' && kind != ']'; kind = r.Kind() {
		if err := read(); err != nil {
			return err
		}
	}

	if _, err := r.json.ReadToken(); err != nil {
		return r.toError(err)
	}
	return nil
}

// Name reads the name of a member. The result is valid until the next read.
func (r *Reader) Name() ([]byte, error) {
	name, _, err := r.Text()
	return name, err
}

// Text reads a value. It returns the text of a string, or false for any other
// value. The text is valid until the next read.
func (r *Reader) Text() ([]byte, bool, error) {
	value, err := r.json.ReadValue()
	switch {
	case err != nil:
		return nil, false, r.toError(err)
	case value.Kind() != '"':
		return nil, false, nil
	case bytes.IndexByte(value, '\\') < 0:
		return value[1 : len(value)-1], true, nil
	}

	text, _ := jsontext.AppendUnquote([]byte(nil), value) // ReadValue has checked the escapes
	return text, true, nil
}

// Raw reads any value, and returns it as a part of the original text. It does
// not apply the limits: call Check for that.
func (r *Reader) Raw() (json.RawMessage, error) {
	value, err := r.json.ReadValue()
	if err != nil {
		return nil, r.toError(err)
	}

	end := int(r.json.InputOffset())
	return r.data[end-len(value) : end : end], nil
}

// Skip reads any value and ignores it.
func (r *Reader) Skip() error {
	if err := r.json.SkipValue(); err != nil {
		return r.toError(err)
	}
	return nil
}

// End returns an error if anything follows the value.
func (r *Reader) End() error {
	rest := bytes.TrimLeft(r.data[r.json.InputOffset():], " \t\r\n")
	if len(rest) == 0 {
		return nil
	}
	return trailing(int64(len(r.data) - len(rest)))
}

// Package jsonpointer finds values in JSON by JSON Pointers (RFC 6901). It
// reads a document only up to the value.
package jsonpointer

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"strconv"
	"strings"
	"sync"
)

// Pointer is a JSON Pointer to a value below the root of a document.
type Pointer struct {
	text   string
	tokens []token
}

type token struct {
	name  string
	index int // the name as an index of an array; -1: it is not an index
}

var errPointer = errors.New("it begins with / and has ~ only as ~0 and ~1")

// Parse reads a pointer. It refuses the empty pointer, which would name the
// whole document.
func Parse(text string) (*Pointer, error) {
	rest, ok := strings.CutPrefix(text, "/")
	if !ok {
		return nil, errPointer
	}

	p := &Pointer{text: text}
	for part := range strings.SplitSeq(rest, "/") {
		escapes := strings.Count(part, "~0") + strings.Count(part, "~1")
		if strings.Count(part, "~") != escapes {
			return nil, errPointer
		}

		name := strings.ReplaceAll(strings.ReplaceAll(part, "~1", "/"), "~0", "~")
		p.tokens = append(p.tokens, token{name, arrayIndex(name)})
	}

	return p, nil
}

// String returns the pointer as it was written.
func (p *Pointer) String() string { return p.text }

// arrayIndex returns a token as an index of an array, or -1. An index has only
// digits, and no leading zero.
func arrayIndex(name string) int {
	i, err := strconv.Atoi(name)
	if err != nil || strconv.Itoa(i) != name {
		return -1
	}
	return i
}

// walker is a JSON decoder with its input. Walkers are pooled to save the
// allocations of a new decoder.
type walker struct {
	json   jsontext.Decoder
	buffer bytes.Buffer
}

var walkers = sync.Pool{New: func() any { return new(walker) }}

// maxReusedSize is the size in bytes of the largest document after which a walker is
// reused. Larger documents may leave it with large buffers.
const maxReusedSize = 64 << 10

func (w *walker) open(doc []byte) {
	w.buffer = *bytes.NewBuffer(doc)
	w.json.Reset(&w.buffer, jsontext.AllowDuplicateNames(true))
}

// Find returns the value at the pointer as a part of doc, or nil if there is
// none. It does not read the rest of the document, and so finds no errors
// there.
func (p *Pointer) Find(doc []byte) (jsontext.Value, error) {
	w := walkers.Get().(*walker) //nolint:forcetypeassert // the pool has only walkers
	w.open(doc)
	defer func() {
		if len(doc) <= maxReusedSize {
			w.open(nil)
			walkers.Put(w)
		}
	}()

	for _, t := range p.tokens {
		if found, err := w.enter(t); err != nil || !found {
			return nil, err
		}
	}

	v, err := w.json.ReadValue()
	if err != nil {
		return nil, err
	}

	end := int(w.json.InputOffset())
	return doc[end-len(v) : end : end], nil
}

// enter goes to the start of the member or element, and reports whether it exists.
func (w *walker) enter(t token) (bool, error) {
	switch w.json.PeekKind() {
	case '{':
		return w.member(t.name)
	case '[':
		return w.element(t.index)
	default:
		return false, w.json.SkipValue()
	}
}

func (w *walker) member(want string) (bool, error) {
	if _, err := w.json.ReadToken(); err != nil {
		return false, err
	}

	for w.json.PeekKind() == '"' {
		quoted, err := w.json.ReadValue()
		if err != nil {
			return false, err
		}
		name, err := Unquote(quoted)
		if err != nil {
			return false, err
		}

		if string(name) == want {
			return true, nil
		}
		if err := w.json.SkipValue(); err != nil {
			return false, err
		}
	}

	_, err := w.json.ReadToken()
	return false, err
}

func (w *walker) element(want int) (bool, error) {
	if _, err := w.json.ReadToken(); err != nil {
		return false, err
	}

	for i := 0; ; i++ {
		switch kind := w.json.PeekKind(); {
		case kind == ']' || kind == 0:
			_, err := w.json.ReadToken()
			return false, err
		case i == want:
			return true, nil
		}

		if err := w.json.SkipValue(); err != nil {
			return false, err
		}
	}
}

// Unquote returns the text of a JSON string. It copies the text only if it has
// escapes.
func Unquote(quoted jsontext.Value) ([]byte, error) {
	n := len(quoted)
	complete := n >= 2 && quoted[n-1] == '"' && bytes.IndexByte(quoted[1:n-1], '"') < 0
	if complete && bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : n-1], nil
	}
	return jsontext.AppendUnquote([]byte(nil), quoted)
}

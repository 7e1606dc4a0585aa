package fingerprint

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/go-json-experiment/json/jsontext"
)

// canonical writes each JSON value in exactly one way: no white space, the
// fewest escapes in strings, and object members sorted by name. Numbers keep
// their spelling, so 1.0 differs from 1, because PostgreSQL's jsonb and many
// readers distinguish them.
//
// Package jsontext cannot replace it, because stored fingerprints depend on two
// differences: this form has no commas between members, and sorts the quoted
// names as UTF-8, where jsontext sorts the plain names as UTF-16.
type canonical struct {
	src        []byte
	pos        int
	out        []byte
	members    []member
	sortBuffer []byte
	invalid    bool // src is not JSON
}

// member is a member of an object, as positions in out.
type member struct{ start, nameEnd, end int }

// raw appends JSON unchanged. It encodes nil differently from an empty value.
func (*canonical) raw(b, raw []byte) []byte {
	if raw == nil {
		return binary.BigEndian.AppendUint64(b, ^uint64(0))
	}
	return appendField(b, raw)
}

// appendValue appends JSON in its canonical form. Only callers in Go can pass
// something that is not JSON; appendValue appends it unchanged.
func (c *canonical) appendValue(b, raw []byte) []byte {
	if raw == nil {
		return c.raw(b, raw)
	}

	start := len(b)
	c.src = raw
	c.pos = 0
	c.invalid = false
	c.members = c.members[:0]
	c.out = b
	c.out = append(c.out, 0, 0, 0, 0, 0, 0, 0, 0) // placeholder for the length

	c.copyValue()
	c.skipSpace()
	if c.invalid || c.pos != len(c.src) {
		return c.raw(c.out[:start], raw)
	}

	binary.BigEndian.PutUint64(c.out[start:], uint64(len(c.out)-start-8))
	return c.out
}

// skipSpace skips white space and returns the next byte, or 0 at the end.
func (c *canonical) skipSpace() byte {
	for ; c.pos < len(c.src); c.pos++ {
		switch c.src[c.pos] {
		case ' ', '\t', '\r', '\n':
		default:
			return c.src[c.pos]
		}
	}

	return 0
}

func (c *canonical) copyValue() {
	switch c.skipSpace() {
	case '{':
		c.copyObject()
	case '[':
		c.copyArray()
	case '"':
		c.copyString()
	default:
		c.copyLiteral()
	}
}

// expect copies the next byte if it is b. Otherwise it marks the input as
// invalid JSON.
func (c *canonical) expect(b byte) {
	if c.skipSpace() != b {
		c.invalid = true
		c.pos = len(c.src)
		return
	}

	c.out = append(c.out, b)
	c.pos++
}

func (c *canonical) copyArray() {
	c.expect('[')
	for c.skipSpace() != ']' && !c.invalid {
		c.copyValue()
		if c.skipSpace() != ']' {
			c.expect(',')
		}
	}
	c.expect(']')
}

func (c *canonical) copyObject() {
	c.expect('{')

	first := len(c.members)
	sorted := true
	for c.skipSpace() != '}' && !c.invalid {
		m := member{start: len(c.out)}
		if c.skipSpace() != '"' {
			c.invalid = true
			c.pos = len(c.src)
			break
		}

		c.copyString()
		m.nameEnd = len(c.out)
		c.expect(':')
		c.copyValue()
		m.end = len(c.out)

		if before := len(c.members) - 1; before >= first && c.compare(c.members[before], m) > 0 {
			sorted = false
		}
		c.members = append(c.members, m)

		if c.skipSpace() == ',' {
			c.pos++
		} else if c.skipSpace() != '}' {
			c.invalid = true
			c.pos = len(c.src)
		}
	}

	if !sorted && !c.invalid {
		c.sortMembers(c.members[first:])
	}

	c.members = c.members[:first]
	c.expect('}')
}

func (c *canonical) compare(a, b member) int {
	return bytes.Compare(c.out[a.start:a.nameEnd], c.out[b.start:b.nameEnd])
}

// sortMembers sorts members of one object by name.
func (c *canonical) sortMembers(members []member) {
	start := members[0].start
	slices.SortFunc(members, c.compare)

	c.sortBuffer = c.sortBuffer[:0]
	for _, m := range members {
		c.sortBuffer = append(c.sortBuffer, c.out[m.start:m.end]...)
	}
	copy(c.out[start:], c.sortBuffer)
}

func (c *canonical) copyString() {
	start := c.pos
	for c.pos++; c.pos < len(c.src) && c.src[c.pos] != '"'; c.pos++ {
		if c.src[c.pos] == '\\' {
			c.copyEscapedString(start)
			return
		}
	}

	if c.pos >= len(c.src) {
		c.invalid = true
		return
	}

	c.pos++
	c.out = append(c.out, c.src[start:c.pos]...)
}

// copyEscapedString writes the string that begins at start, with only the
// escapes that it needs.
func (c *canonical) copyEscapedString(start int) {
	for ; c.pos < len(c.src) && c.src[c.pos] != '"'; c.pos++ {
		if c.src[c.pos] == '\\' {
			c.pos++
		}
	}

	if c.pos >= len(c.src) {
		c.invalid = true
		c.pos = len(c.src)
		return
	}

	c.pos++
	text, err := jsontext.AppendUnquote(nil, c.src[start:c.pos])
	if err == nil {
		c.out, err = jsontext.AppendQuote(c.out, text)
	}
	c.invalid = c.invalid || err != nil
}

// copyLiteral copies a number, true, false or null.
func (c *canonical) copyLiteral() {
	start := c.pos
	for c.pos < len(c.src) && !isDelimiter(c.src[c.pos]) {
		c.pos++
	}

	c.invalid = c.invalid || c.pos == start
	c.out = append(c.out, c.src[start:c.pos]...)
}

// isDelimiter reports whether the byte ends the number or literal before it.
func isDelimiter(b byte) bool {
	switch b {
	case ' ', '\t', '\r', '\n', ',', ':', ']', '}', '[', '{', '"':
		return true
	}
	return false
}

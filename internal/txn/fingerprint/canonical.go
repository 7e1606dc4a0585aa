package fingerprint

import (
	"bytes"
	"encoding/binary"
	"encoding/json/jsontext"
	"slices"
)

// canonical writes each JSON value in exactly one way: no white space, the
// fewest escapes in strings, and object members sorted by name. Numbers keep
// their spelling, so 1.0 differs from 1, because PostgreSQL's jsonb and many
// readers distinguish them.
//
// Package jsontext cannot replace it, because stored fingerprints depend on two
// differences: this form has no commas between members, and sorts the quoted
// names as UTF-8, where jsontext sorts the plain names as UTF-16.
//
// Like the Append functions of package strconv, its methods take the output so
// far, and return the extended output.
type canonical struct {
	src     []byte
	pos     int
	invalid bool // src is not JSON
}

// member is a member of an object, as positions in the output.
type member struct{ start, nameEnd, end int }

// appendValue appends JSON in its canonical form. It encodes nil differently from
// an empty value. Only callers in Go can pass something that is not JSON;
// appendValue appends it unchanged.
func appendValue(b, raw []byte) []byte {
	if raw == nil {
		return binary.BigEndian.AppendUint64(b, ^uint64(0))
	}

	start := len(b)
	b = binary.BigEndian.AppendUint64(b, 0) // placeholder for the length

	c := canonical{src: raw}
	b = c.appendValue(b)
	c.skipSpace()
	if c.invalid || c.pos != len(c.src) {
		return appendField(b[:start], raw)
	}

	binary.BigEndian.PutUint64(b[start:], uint64(len(b)-start-8))
	return b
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

// fail marks the input as invalid JSON, and skips its rest.
func (c *canonical) fail() {
	c.invalid = true
	c.pos = len(c.src)
}

// appendValue is the only recursive method. With two, the compiler would move the
// caller's buffer to the heap.
func (c *canonical) appendValue(out []byte) []byte {
	switch c.skipSpace() {
	case '{':
		out = c.expect(out, '{')

		members := make([]member, 0, 8)
		for c.hasMember() {
			m := member{start: len(out)}
			out = c.appendString(out)
			m.nameEnd = len(out)
			out = c.appendValue(c.expect(out, ':'))
			m.end = len(out)
			members = append(members, m)
			c.endMember()
		}

		if !c.invalid {
			out = sortMembers(out, members)
		}
		return c.expect(out, '}')

	case '[':
		out = c.expect(out, '[')
		for c.skipSpace() != ']' && !c.invalid {
			out = c.appendValue(out)
			if c.skipSpace() != ']' {
				out = c.expect(out, ',')
			}
		}
		return c.expect(out, ']')

	case '"':
		return c.appendString(out)

	default:
		return c.appendLiteral(out)
	}
}

// expect copies the next byte if it is b, and fails otherwise.
func (c *canonical) expect(out []byte, b byte) []byte {
	if c.skipSpace() != b {
		c.fail()
		return out
	}

	c.pos++
	return append(out, b)
}

// hasMember reports whether the name of an object's member comes next.
func (c *canonical) hasMember() bool {
	if next := c.skipSpace(); next != '"' && next != '}' {
		c.fail()
	}
	return !c.invalid && c.skipSpace() == '"'
}

// endMember skips the comma after a member, unless the object ends.
func (c *canonical) endMember() {
	if c.skipSpace() == ',' {
		c.pos++
	} else if c.skipSpace() != '}' {
		c.fail()
	}
}

// sortMembers sorts the members of the object at the end of out by their names.
func sortMembers(out []byte, members []member) []byte {
	byName := func(a, b member) int { return bytes.Compare(out[a.start:a.nameEnd], out[b.start:b.nameEnd]) }
	if slices.IsSortedFunc(members, byName) {
		return out
	}

	start, end := members[0].start, len(out)
	slices.SortFunc(members, byName)

	// The sorted copy is built behind the output, and then moved into place.
	both := slices.Grow(out, end-start)
	for _, m := range members {
		both = append(both, out[m.start:m.end]...)
	}
	copy(both[start:], both[end:])

	return both[:end]
}

// appendString appends a string with only the escapes that it needs.
func (c *canonical) appendString(out []byte) []byte {
	start := c.pos
	hasEscapes := false
	for c.pos++; c.pos < len(c.src) && c.src[c.pos] != '"'; c.pos++ {
		if c.src[c.pos] == '\\' {
			hasEscapes = true
			c.pos++
		}
	}
	if c.pos >= len(c.src) {
		c.fail()
		return out
	}
	c.pos++

	quoted := c.src[start:c.pos]
	if !hasEscapes {
		return append(out, quoted...)
	}

	text, err := jsontext.AppendUnquote(nil, quoted)
	if err == nil {
		out, err = jsontext.AppendQuote(out, text)
	}
	c.invalid = c.invalid || err != nil

	return out
}

// appendLiteral appends a number, true, false or null.
func (c *canonical) appendLiteral(out []byte) []byte {
	start := c.pos
	for c.pos < len(c.src) && !isDelimiter(c.src[c.pos]) {
		c.pos++
	}

	c.invalid = c.invalid || c.pos == start
	return append(out, c.src[start:c.pos]...)
}

// isDelimiter reports whether the byte ends the number or literal before it.
func isDelimiter(b byte) bool {
	switch b {
	case ' ', '\t', '\r', '\n', ',', ':', ']', '}', '[', '{', '"':
		return true
	}
	return false
}

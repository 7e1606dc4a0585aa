package selector

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/jsonpointer"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// byShardKey chooses the lane by the shard key, so that all messages of a key
// go to one lane.
const byShardKey = "shard_key"

// source says where the name of the lane comes from: selector_arg, unless key,
// header or pointer is set.
type source struct {
	key     bool
	header  string
	pointer *jsonpointer.Pointer
}

// parseSource parses the option "by"; see Lanes.By.
func parseSource(by string) (source, error) {
	kind, name, _ := strings.Cut(by, ":")
	switch {
	case by == "selector_arg":
		return source{}, nil
	case by == byShardKey:
		return source{key: true}, nil
	case kind == "header":
		if !isToken(name) {
			return source{}, errors.New("header: is followed by the name of a header, like header:X-Lane")
		}
		return source{header: name}, nil
	case kind == "payload":
		p, err := jsonpointer.Parse(name)
		if err != nil {
			return source{}, fmt.Errorf("payload: is followed by a JSON Pointer, like payload:/tenant: %w", err)
		}
		return source{pointer: p}, nil
	}
	return source{}, errors.New("must be selector_arg, shard_key, header:NAME or payload:/json/pointer")
}

// isToken reports whether the text is a valid name of a header (RFC 9110, 5.6.2).
func isToken(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !letter && !strings.ContainsRune("!#$%&'*+-.^_`|~", r)
	})
}

// value is the name of the lane in a request. It refers to the request's bytes,
// so nothing is copied.
type value struct {
	given bool
	text  string // from a header or the shard key
	json  []byte // from JSON, without quotes and escapes
}

// read returns the value by which the request names its lane, and the input for
// the selector within the lane.
func (s source) read(in txn.SelectorInput) (value, txn.SelectorInput, error) {
	switch {
	case s.key:
		return value{given: true, text: in.ShardKey}, in, nil
	case s.header != "":
		return s.fromHeader(in), in, nil
	case s.pointer != nil:
		v, err := s.fromPayload(in.Payload)
		return v, in, err
	default:
		return s.fromArg(in)
	}
}

func (s source) fromHeader(in txn.SelectorInput) value {
	if in.Header == nil {
		return value{}
	}

	text := in.Header(s.header)
	return value{given: text != "", text: text}
}

func (s source) fromPayload(payload []byte) (value, error) {
	if len(payload) == 0 {
		return value{}, nil
	}

	found, err := s.pointer.Find(payload)
	if err != nil {
		return value{}, txn.Invalid(txn.FieldError{Pointer: "/payload", Message: "is not valid JSON"})
	}
	return s.fromJSON(found, "must be a string: it names the lane")
}

// fromArg accepts a string, or {"lane": …, "arg": …}, where arg is the
// selector_arg for the selector in the lane.
func (s source) fromArg(in txn.SelectorInput) (value, txn.SelectorInput, error) {
	arg := jsontext.Value(bytes.TrimSpace(in.Arg))
	in.Arg = nil

	if arg.Kind() != '{' {
		v, err := s.fromJSON(arg, "must be a string that names the lane, or an object with lane and arg")
		return v, in, err
	}

	lane, inner, err := parseLaneArg(arg)
	if err != nil {
		return value{}, in, err
	}
	in.Arg = []byte(inner)

	if kind := lane.Kind(); kind != '"' && kind != 'n' && kind != 0 {
		return value{}, in, invalidArg("/lane", "must be a string: it names the lane")
	}
	v, err := s.fromJSON(lane, "")
	return v, in, err
}

// fromJSON returns the text of a string, and no value for null or a missing
// field. It refuses other types, because a number can be written in many ways.
func (s source) fromJSON(v jsontext.Value, message string) (value, error) {
	switch v.Kind() {
	case '"':
		text, err := jsonpointer.Unquote(v)
		if err != nil {
			return value{}, s.fieldError("is not valid JSON")
		}
		return value{given: true, json: text}, nil
	case 'n', 0:
		return value{}, nil
	default:
		return value{}, s.fieldError(message)
	}
}

// fieldError returns an error about the field that names the lane. A header has no
// JSON Pointer, so the error's text names the header.
func (s source) fieldError(message string) error {
	switch {
	case s.key:
		return txn.Invalid(txn.FieldError{Pointer: "/shard_key", Message: message})
	case s.header != "":
		return txn.Invalid(txn.FieldError{Message: "the header " + s.header + " " + message})
	case s.pointer != nil:
		return txn.Invalid(txn.FieldError{Pointer: "/payload" + s.pointer.String(), Message: message})
	default:
		return invalidArg("", "%s", message)
	}
}

// parseLaneArg parses a selector_arg of the form {"lane": …, "arg": …}.
func parseLaneArg(arg jsontext.Value) (lane, inner jsontext.Value, err error) {
	defer quota.WaitToParse(arg).Free()

	reader := jsontext.NewDecoder(bytes.NewBuffer(arg))
	if _, err := reader.ReadToken(); err != nil {
		return nil, nil, invalidArg("", "is not valid JSON")
	}

	for reader.PeekKind() == '"' {
		name, err := reader.ReadToken()
		if err != nil {
			return nil, nil, decodeError(err)
		}
		member := name.String()

		v, err := reader.ReadValue()
		if err != nil {
			return nil, nil, decodeError(err)
		}

		switch member {
		case "lane":
			lane = v.Clone()
		case "arg":
			inner = v.Clone()
		default:
			return nil, nil, invalidArg(string(reader.StackPointer()), "is unknown: there are lane and arg")
		}
	}

	if _, err := reader.ReadToken(); err != nil {
		return nil, nil, decodeError(err)
	}
	return lane, inner, nil
}

// takesArg reports whether the selector in the lane sees only a part of selector_arg.
func (s source) takesArg() bool { return !s.key && s.header == "" && s.pointer == nil }

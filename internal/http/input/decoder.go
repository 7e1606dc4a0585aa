package input

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/internal/util/strictjson"
)

// Decoder reads the body of a request. It is strict: unknown fields, fields
// that are given twice, values of the wrong type and text after the object are
// errors, each with a JSON Pointer. The decoder of each request embeds it.
type Decoder struct {
	JSON   *strictjson.Reader
	Errors []txn.FieldError
}

// Decode lets read consume the body. If there is no mistake so far, it calls
// complete, which may be nil, to check the request as a whole. Errors are
// *txn.Error with CodeInvalidRequest.
func (d *Decoder) Decode(data []byte, read func() error, complete func()) error {
	defer quota.WaitToParse(data).Free()

	d.JSON = strictjson.Open(data)
	defer d.JSON.Close()

	err := read()
	if err == nil {
		err = d.JSON.End()
	}

	if err != nil {
		d.addSyntaxError(err)
	} else if len(d.Errors) == 0 && complete != nil {
		complete()
	}

	if len(d.Errors) > 0 {
		return txn.Invalid(d.Errors...)
	}
	return nil
}

// Object is Decode for a body that must be one object. field reads the value of
// one member.
func (d *Decoder) Object(data []byte, field func(name []byte) error, complete func()) error {
	return d.Decode(data, func() error {
		if kind := d.JSON.Kind(); kind != '{' && kind != 0 {
			d.AddError("", "must be a JSON object")
			return ErrStop
		}
		return d.Members(field)
	}, complete)
}

// AddError adds an error about the value at the JSON Pointer.
func (d *Decoder) AddError(pointer, format string, args ...any) {
	d.Errors = append(d.Errors, txn.FieldError{Pointer: pointer, Message: fmt.Sprintf(format, args...)})
}

// AddErrorHere adds an error about the value that was read last.
func (d *Decoder) AddErrorHere(format string, args ...any) {
	d.AddError(d.JSON.Pointer(), format, args...)
}

// ErrStop ends the reading of a body. The reasons are in Decoder.Errors.
var ErrStop = errors.New("stop")

// Members reads an object. field reads the value of one member; the name is
// valid until the next read.
func (d *Decoder) Members(field func(name []byte) error) error {
	return d.Each(func() error {
		name, err := d.JSON.Name()
		if err != nil {
			return err
		}

		return field(name)
	})
}

// Each reads an object or an array. read reads one member (name and value) or
// one element.
func (d *Decoder) Each(read func() error) error {
	return d.JSON.Each(func() error {
		if len(d.Errors) >= reply.MaxFieldErrors {
			return ErrStop
		}
		return read()
	})
}

// RejectUnknown refuses the member whose name was read last.
func (d *Decoder) RejectUnknown() error {
	d.AddErrorHere("is not a field of this request")
	return d.JSON.Skip()
}

// Checked reads a string and passes it to set. If set returns a message, that
// message becomes a field error.
func (d *Decoder) Checked(set func(value string) (wrong string)) error {
	var value string
	errorsBefore := len(d.Errors)
	if err := d.Text(&value); err != nil || len(d.Errors) > errorsBefore {
		return err
	}

	if message := set(value); message != "" {
		d.AddErrorHere("%s", message)
	}

	return nil
}

// NonEmpty reads a string, and refuses an empty one with the message.
func (d *Decoder) NonEmpty(to *string, message string) error {
	return d.Checked(func(value string) string {
		*to = value
		if value == "" {
			return message
		}
		return ""
	})
}

// Count reads a whole number from 1 to limit, and refuses any other value with
// the message.
func (d *Decoder) Count(to *int, limit int, message string) error {
	raw, err := d.JSON.Raw()
	if err != nil {
		return err
	}

	n, err := strconv.ParseFloat(string(raw), 64)
	isWhole := err == nil && n == math.Trunc(n) // JSON Schema and JavaScript treat 3.0 as an integer
	if !isWhole || n < 1 || n > float64(limit) {
		d.AddErrorHere("%s", message)
		return nil
	}

	*to = int(n)
	return nil
}

// Bool reads true or false.
func (d *Decoder) Bool(to *bool) error {
	raw, err := d.JSON.Raw()
	*to = string(raw) == "true"
	if err == nil && !*to && string(raw) != "false" {
		d.AddErrorHere("must be true or false")
	}

	return err
}

// Text reads a string.
func (d *Decoder) Text(to *string) error {
	text, ok, err := d.JSON.Text()
	if err != nil {
		return err
	}
	if !ok {
		d.AddErrorHere("must be a string")
		return nil
	}

	*to = string(text)
	return nil
}

// Raw reads any JSON value whose depth and numbers are within the limits. It
// keeps the bytes unchanged, because consumers of the message get them.
func (d *Decoder) Raw(to *json.RawMessage) error {
	value, err := d.JSON.Raw()
	if err != nil {
		return err
	}

	*to = value
	if wrong := strictjson.Check(value); wrong != nil {
		d.AddError(d.JSON.Pointer()+wrong.Pointer, "%s", wrong.Message)
	}

	return nil
}

// Argument reads any JSON value. It treats null like a missing field.
func (d *Decoder) Argument(to *json.RawMessage) error {
	err := d.Raw(to)
	if string(*to) == "null" {
		*to = nil
	}
	return err
}

// Tag reads the tag. Null is allowed here, and for keys and properties, because
// many clients write null for fields that are not set.
func (d *Decoder) Tag(to *string) error {
	if d.JSON.Kind() == 'n' {
		return d.JSON.Skip()
	}
	return d.Text(to)
}

// Duration reads a duration with its unit, in the format of the configuration. Null
// means that it is not set.
func (d *Decoder) Duration(to *time.Duration) error {
	if d.JSON.Kind() == 'n' {
		return d.JSON.Skip()
	}

	const want = "must be a time with its unit, like 10s"
	text, ok, err := d.JSON.Text()
	if err != nil {
		return err
	}

	value, wrong := time.ParseDuration(string(text))
	switch {
	case !ok || wrong != nil:
		d.AddErrorHere(want)
	case value <= 0: // zero would mean the kind's own setting
		d.AddErrorHere("must be greater than zero")
	default:
		*to = value
	}

	return nil
}

// Keys reads the keys of a message: an array of strings, or null.
func (d *Decoder) Keys(to *[]string) error {
	switch d.JSON.Kind() {
	case 'n':
		return d.JSON.Skip()
	case '[':
	default:
		return d.Reject("must be an array of strings")
	}

	return d.Each(func() error {
		var key string
		err := d.Text(&key)
		*to = append(*to, key)
		return err
	})
}

// Properties reads the properties of a message: an object of strings, or null.
func (d *Decoder) Properties(to *map[string]string) error {
	if d.JSON.Kind() == 'n' {
		return d.JSON.Skip()
	}

	*to = make(map[string]string)
	return d.StringMap(func(name, value string) { (*to)[name] = value })
}

// StringMap reads an object of strings.
func (d *Decoder) StringMap(set func(name, value string)) error {
	if d.JSON.Kind() != '{' {
		return d.Reject("must be an object of strings")
	}

	return d.Members(func(text []byte) error {
		name := string(text)
		value := ""
		err := d.Text(&value)
		set(name, value)
		return err
	})
}

// Reject skips a value of the wrong type, and adds the message as an error.
func (d *Decoder) Reject(message string) error {
	err := d.JSON.Skip()
	if err == nil {
		d.AddErrorHere("%s", message)
	}
	return err
}

// addSyntaxError adds an error that says why the body is not valid JSON.
func (d *Decoder) addSyntaxError(err error) {
	wrong, ok := errors.AsType[*strictjson.Error](err)
	switch {
	case !ok: // ErrStop: the reasons are in d.Errors
	case wrong.Fault == strictjson.Empty:
		d.AddError("", "a JSON object is required as the body")
	case wrong.Fault == strictjson.Trailing:
		d.AddError("", "there is something after the JSON object, at byte %d", wrong.Offset)
	default:
		d.AddError(wrong.Pointer, "%s", wrong.Message)
	}
}

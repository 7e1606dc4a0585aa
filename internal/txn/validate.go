package txn

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"
)

// Limits of a request. MaxMessageSize is the broker's default maxMessageSize; the body and the properties together stay
// below it. MaxPropertiesSize is the limit of the broker's message format (a signed 16-bit length), less the properties
// that the service adds. MaxIDLength is for the id as the client knows it.
const (
	MaxIDLength       = 255
	MaxFullIDLength   = MaxIDLength + 1 + 63 // with a tenant
	MaxShardKeyLength = 255
	MaxMessageSize    = 4 << 20
	MaxPropertiesSize = 32767 - ownPropertiesSize

	// ownPropertiesSize is an upper bound, in bytes, of the properties that the service adds.
	ownPropertiesSize = 2048
	// maxLateBody bounds a body that is not the request's payload, such as a result or the payload of a decision. It leaves room
	// for the largest possible properties.
	maxLateBody = MaxMessageSize - MaxPropertiesSize - ownPropertiesSize
)

// fieldErrors collects the mistakes in a request.
type fieldErrors []FieldError

func (f *fieldErrors) add(pointer, format string, args ...any) {
	*f = append(*f, FieldError{Pointer: pointer, Message: fmt.Sprintf(format, args...)})
}

// validate makes all checks that need neither the broker nor the database.
func (r *Request) validate(kind *Kind) error {
	if err := r.checkSize(kind); err != nil { // first, to limit the work of the other checks
		return err
	}
	var errs fieldErrors
	checkID(&errs, r.ID)
	checkShardKey(&errs, r.ShardKey)
	if len(r.Payload) == 0 {
		errs.add("/payload", "is required")
	}
	r.labels().check(&errs, "")
	r.checkTimes(&errs, kind)
	if len(errs) > 0 {
		return Invalid(errs...)
	}
	wrong := r.checkPayload(kind)
	if len(wrong) == 0 {
		wrong = r.makeFurther(kind)
	}
	if len(wrong) > 0 {
		return Invalid(wrong...)
	}
	return nil
}

func (r *Request) checkPayload(kind *Kind) []FieldError {
	if parser, ok := kind.Schema.(Parser); ok {
		if r.Parsed, ok = parser.Parse(r.Payload); ok {
			return nil
		}
		r.Parsed = nil
	}
	return checkPayload(kind, r.Payload)
}

// checkTimes checks the times that only requests for external kinds may set.
func (r *Request) checkTimes(errs *fieldErrors, kind *Kind) {
	for _, f := range []struct {
		name               string
		value, least, most time.Duration
	}{
		{"/expires_after", r.ExpiresAfter, LeastExpiresAfter, MostExpiresAfter},
		{"/check_after", r.CheckAfter, LeastCheckAfter, MostCheckAfter},
	} {
		switch {
		case f.value == 0:
		case kind.Local != LocalExternal:
			errs.add(f.name, "is only for kinds about which another service decides (local.external)")
		case f.value < f.least || f.value > f.most:
			errs.add(f.name, "must be from %v to %v", f.least, f.most)
		case f.value%time.Millisecond != 0:
			errs.add(f.name, "must be a multiple of 1ms")
		}
	}
	if r.CheckAfter > 0 && kind.Local == LocalExternal && !kind.External.Checked {
		errs.add("/check_after", "needs a check_url of the kind: nobody is asked without it")
	}
}

// checkPayload checks a payload against the kind's schema.
func checkPayload(kind *Kind, payload json.RawMessage) []FieldError {
	if kind.Schema == nil {
		return nil
	}
	wrong := kind.Schema.Validate(payload)
	for i := range wrong {
		wrong[i].Pointer = "/payload" + wrong[i].Pointer
	}
	return wrong
}

func checkID(errs *fieldErrors, id string) {
	if len(id) > MaxIDLength {
		errs.add("/id", "has %d characters, at most %d are allowed", len(id), MaxIDLength)
	}
	if id == "." || id == ".." {
		errs.add("/id", "must not be . or ..: clients take these out of a path (RFC 3986, section 5.2.4), and could not ask for the transaction")
	}
	for i := range len(id) {
		if id[i] <= ' ' || id[i] > '~' {
			errs.add("/id", "must be printable ASCII without spaces; character %d is not", i+1)
			return
		}
	}
}

func checkShardKey(errs *fieldErrors, key string) {
	if key == "" {
		errs.add("/shard_key", "is required and must not be empty")
		return
	}
	if n := utf8.RuneCountInString(key); n > MaxShardKeyLength {
		errs.add("/shard_key", "has %d characters, at most %d are allowed", n, MaxShardKeyLength)
	}
	checkText(errs, "/shard_key", key)
}

func checkTag(errs *fieldErrors, pointer, tag string) {
	if len(tag) > 127 {
		errs.add(pointer, "has %d bytes, at most 127 are allowed", len(tag))
	}
	if strings.Contains(tag, "||") || strings.TrimSpace(tag) != tag || tag == "*" {
		errs.add(pointer, "must not contain ||, begin or end with a space, or be *: consumers could not subscribe to it")
	}
	checkText(errs, pointer, tag)
}

func checkKeys(errs *fieldErrors, within string, keys []string) {
	for i, key := range keys {
		pointer := within + "/" + strconv.Itoa(i)
		if key == "" || strings.ContainsAny(key, " \t\r\n") {
			errs.add(pointer, "must not be empty or contain spaces: RocketMQ separates keys with them")
		}
		checkText(errs, pointer, key)
	}
}

func checkProperties(errs *fieldErrors, within string, properties map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		pointer := string(jsontext.Pointer(within).AppendToken(name))
		switch {
		case name == "":
			errs.add(pointer, "a property needs a name")
		case reserved(name) != "":
			errs.add(pointer, "the name %s is reserved: %s", name, reserved(name))
		case properties[name] == "":
			errs.add(pointer, "must not be empty: RocketMQ drops properties without a value")
		}
		checkText(errs, pointer, name)
		checkText(errs, pointer, properties[name])
	}
}

// checkText refuses characters that a RocketMQ property cannot hold (\x01 and \x02 are its separators) or that PostgreSQL's
// text cannot hold (\x00).
func checkText(errs *fieldErrors, pointer, text string) {
	if strings.ContainsAny(text, "\x00\x01\x02") {
		errs.add(pointer, "must not contain the characters U+0000, U+0001 or U+0002")
	}
}

// checkSize refuses requests that are too large for the broker. The broker itself would refuse a half message in time, but
// a message that is sent after the commit could never be delivered.
func (r *Request) checkSize(kind *Kind) error {
	properties, tooMany := r.labels().size("", len(FullID(r.Tenant, r.ID))+len(r.ShardKey), ", id and shard key")
	if tooMany != nil {
		return Invalid(*tooMany)
	}
	most, who := MaxMessageSize, "the broker accepts"
	if kind.Via == ViaOutbox || kind.Fallback == FallbackOutbox {
		most, who = MaxMessageSize-ownPropertiesSize, "this kind accepts"
	}
	if size := len(r.Payload) + properties; size > most {
		return Errorf(CodePayloadTooLarge, "payload and properties have %d bytes, %s %d", size, who, most)
	}
	return nil
}

func (r *Request) labels() *Labels { return &Labels{r.Tag, r.Keys, r.Properties} }

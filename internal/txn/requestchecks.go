package txn

import (
	"encoding/json"
	"fmt"
	"regexp"
	"time"
)

// fieldErrors collects the mistakes in a request.
type fieldErrors []FieldError

func (f *fieldErrors) add(pointer, format string, args ...any) {
	*f = append(*f, FieldError{Pointer: pointer, Message: fmt.Sprintf(format, args...)})
}

// Validate makes all checks that need neither the broker nor the database.
func (r *Request) Validate(kind *Kind) error {
	errs, err := r.checkMessage(kind)
	if err != nil {
		return err
	}
	r.checkTimes(&errs, kind)
	if len(errs) > 0 {
		return Invalid(errs...)
	}
	if err := r.checkFixedTag(kind); err != nil {
		return err
	}

	payloadErrs := r.checkPayload(kind)
	if len(payloadErrs) == 0 {
		payloadErrs = r.MakeFurther(kind)
	}
	if len(payloadErrs) > 0 {
		return Invalid(payloadErrs...)
	}

	return r.ReserveFurther(r.Further)
}

// IsMalformed reports whether the request's message is invalid for every kind.
func (r *Request) IsMalformed() bool {
	errs, err := r.checkMessage(&Kind{})
	return len(errs) > 0 || err != nil
}

// checkMessage returns the mistakes in the request's own message, or the error
// for a message that is too large.
func (r *Request) checkMessage(kind *Kind) (fieldErrors, error) {
	limits := ImmediateLimits()
	acceptor := "the broker accepts"
	if kind.Via == ViaOutbox || kind.Fallback == FallbackOutbox {
		limits = AfterCommitLimits()
		acceptor = "this kind accepts"
	}

	m := Message{
		TxID:       r.ID,
		Kind:       r.Kind,
		ShardKey:   r.ShardKey,
		Tag:        r.Tag,
		Keys:       r.Keys,
		Properties: r.Properties,
		Body:       r.Payload,
	}
	v := m.Check(limits)
	if v.TooLarge() {
		return nil, Errorf(CodePayloadTooLarge, "payload and properties have %d bytes, %s %d",
			v.Size, acceptor, v.MaxSize)
	}

	for i := range v.Errors {
		if v.Errors[i].Pointer == "/body" {
			v.Errors[i] = FieldError{Pointer: "/payload", Message: "is required"}
		}
	}
	return v.Errors, nil
}

// checkFixedTag refuses a tag that the kind does not let requests choose.
func (r *Request) checkFixedTag(kind *Kind) error {
	if !kind.FixedTag || r.Tag == kind.Tag {
		return nil
	}

	message := "must be left out: messages of this kind have no tag (fixed_tag)"
	if kind.Tag != "" {
		message = fmt.Sprintf("must be left out: messages of this kind always have the tag %q (fixed_tag)", kind.Tag)
	}

	return Invalid(FieldError{Pointer: "/tag", Message: message})
}

func (r *Request) checkPayload(kind *Kind) []FieldError {
	if parser, ok := kind.Schema.(Parser); ok {
		if parsed, ok := parser.Parse(r.Payload); ok {
			r.Parsed = parsed
			return nil
		}
		r.Parsed = nil
	}

	return checkPayload(kind, r.Payload)
}

// checkTimes checks the times that only requests for external kinds may set.
func (r *Request) checkTimes(errs *fieldErrors, kind *Kind) {
	for _, f := range []struct {
		name                    string
		value, minimum, maximum time.Duration
	}{
		{"/expires_after", r.ExpiresAfter, MinExpiresAfter, MaxExpiresAfter},
		{"/check_after", r.CheckAfter, MinCheckAfter, MaxCheckAfter},
	} {
		switch {
		case f.value == 0:
		case kind.Local != LocalExternal:
			errs.add(f.name, "is only for kinds about which another service decides (local.external)")
		case f.value < f.minimum || f.value > f.maximum:
			errs.add(f.name, "must be from %v to %v", f.minimum, f.maximum)
		case f.value%time.Millisecond != 0:
			errs.add(f.name, "must be a multiple of 1ms")
		}
	}

	if r.CheckAfter > 0 && kind.Local == LocalExternal && !kind.External.Checked {
		errs.add("/check_after", "needs a kind with check_url; without it, the service cannot ask the participant")
	}
}

// checkPayload checks a payload against the kind's schema.
func checkPayload(kind *Kind, payload json.RawMessage) []FieldError {
	if kind.Schema == nil {
		return nil
	}

	payloadErrs := kind.Schema.Validate(payload)
	for i := range payloadErrs {
		payloadErrs[i].Pointer = "/payload" + payloadErrs[i].Pointer
	}
	return payloadErrs
}

var reasonPattern = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,64}$`)

// CheckReason returns the mistake in the reason of a rejection, or "".
func CheckReason(reason string) string {
	if !reasonPattern.MatchString(reason) {
		return "a reason is a name of at most 64 ASCII letters, digits and . _ -, such as out_of_stock"
	}

	return ""
}

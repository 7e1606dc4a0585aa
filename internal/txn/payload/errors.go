package payload

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/txsvc/txsvc/internal/txn"
)

// MaxErrors is the largest number of errors that are reported for one payload.
const MaxErrors = 50

// maxPointerLength bounds a pointer, in bytes. A name can have megabytes, and each
// error below it would repeat it.
const maxPointerLength = 1024

// fieldErrors returns the errors at the leaves of the validator's tree, because
// these are the ones that a client can fix.
func fieldErrors(invalid *jsonschema.ValidationError) []txn.FieldError {
	var r report
	r.addLeaves(invalid)
	if len(r.list) == 0 {
		return []txn.FieldError{{Message: "does not meet the schema"}}
	}

	slices.SortFunc(r.list, func(a, b txn.FieldError) int {
		return cmp.Or(strings.Compare(a.Pointer, b.Pointer), strings.Compare(a.Message, b.Message))
	})
	list := slices.Compact(r.list)

	listed := min(len(list), MaxErrors)
	if omitted := r.omitted + len(list) - listed; omitted > 0 {
		more := txn.FieldError{Message: "there are " + strconv.Itoa(omitted) + " more errors"}
		return slices.Concat(list[:listed], []txn.FieldError{more})
	}

	return list
}

// report has the first maxDetailed errors of a payload, and counts the others.
type report struct {
	list    []txn.FieldError
	omitted int
}

func (r *report) add(location []string, text string) {
	if len(r.list) == maxDetailed {
		r.omitted++
		return
	}

	r.list = append(r.list, txn.FieldError{Pointer: pointer(location), Message: text})
}

func (r *report) addLeaves(e *jsonschema.ValidationError) {
	if e == errOmitted {
		r.omitted++
		return
	}

	switch k := e.ErrorKind.(type) {
	case *kind.Required:
		r.addPerMember(e, k.Missing, "is required")
	case *kind.DependentRequired:
		r.addPerMember(e, k.Missing, "is required beside "+k.Prop)
	case *kind.Dependency:
		r.addPerMember(e, k.Missing, "is required beside "+k.Prop)
	case *kind.AdditionalProperties:
		r.addPerMember(e, k.Properties, "is unknown")
	case *kind.PropertyNames:
		r.addPerMember(e, []string{k.Property}, "has a name that is not allowed")
	case *kind.AnyOf:
		r.addAlternatives(e)
	case *kind.OneOf:
		if len(k.Subschemas) > 0 {
			r.add(e.InstanceLocation, "must have exactly one of the allowed forms, and has two")
			return
		}
		r.addAlternatives(e)
	case *kind.Contains, *kind.MinContains, *kind.MaxContains, *kind.Not:
		r.add(e.InstanceLocation, describe(k))
	default:
		if len(e.Causes) == 0 {
			r.add(e.InstanceLocation, describe(k))
		}
		for _, cause := range e.Causes {
			r.addLeaves(cause)
		}
	}
}

// addAlternatives explains a failed anyOf or oneOf. If exactly one alternative
// has the value's type, it adds that alternative's errors. Otherwise it adds one
// general error.
func (r *report) addAlternatives(e *jsonschema.ValidationError) {
	var candidates []*jsonschema.ValidationError
	for _, cause := range e.Causes {
		_, isTypeError := cause.ErrorKind.(*kind.Type)
		hasOtherType := isTypeError && len(cause.InstanceLocation) == len(e.InstanceLocation)
		if !hasOtherType {
			candidates = append(candidates, cause)
		}
	}

	if len(candidates) == 1 {
		r.addLeaves(candidates[0])
		return
	}
	r.add(e.InstanceLocation, "has none of the allowed forms")
}

// addPerMember adds one error for each named member of the object at e.
func (r *report) addPerMember(e *jsonschema.ValidationError, names []string, text string) {
	for _, name := range names {
		r.add(append(slices.Clip(e.InstanceLocation), name), text)
	}
}

// pointer returns a location as a JSON Pointer (RFC 6901). For a location that is
// too long, it points to an enclosing value.
func pointer(location []string) string {
	var p jsontext.Pointer
	for _, token := range location {
		if len(p)+len(token) >= maxPointerLength {
			break
		}
		p = p.AppendToken(token)
	}
	return string(p)
}

// describe says what the schema requires. It may contain values of the schema,
// and never values of the payload.
func describe(k jsonschema.ErrorKind) string {
	switch k := k.(type) {
	case *kind.Type:
		return "must be of type " + strings.Join(k.Want, " or ") + ", not " + k.Got
	case *kind.Enum:
		return "must be one of " + formatValues(k.Want)
	case *kind.Const:
		return "must be " + formatValues([]any{k.Want})
	case *kind.Format:
		return "must have the format " + k.Want
	case *kind.Pattern:
		return "must match the pattern " + k.Want
	case *kind.FalseSchema:
		return "is not allowed"
	case *kind.Not:
		return "has a form that is not allowed"
	case *kind.UniqueItems:
		return fmt.Sprintf("the items %d and %d are equal", k.Duplicates[0], k.Duplicates[1])
	case *kind.AdditionalItems:
		return fmt.Sprintf("has %d items more than allowed", k.Count)
	case *kind.Contains:
		return "has no item of the form that is required"
	default:
		return describeBound(k)
	}
}

// describeBound returns the message for a value that is too small, too large,
// too short or too long.
func describeBound(k jsonschema.ErrorKind) string {
	switch k := k.(type) {
	case *kind.Minimum:
		return "must be at least " + formatNumber(k.Want)
	case *kind.Maximum:
		return "must be at most " + formatNumber(k.Want)
	case *kind.ExclusiveMinimum:
		return "must be more than " + formatNumber(k.Want)
	case *kind.ExclusiveMaximum:
		return "must be less than " + formatNumber(k.Want)
	case *kind.MultipleOf:
		return "must be a multiple of " + formatNumber(k.Want)
	case *kind.MinLength:
		return fmt.Sprintf("must have at least %d characters", k.Want)
	case *kind.MaxLength:
		return fmt.Sprintf("must have at most %d characters", k.Want)
	case *kind.MinItems:
		return fmt.Sprintf("must have at least %d items", k.Want)
	case *kind.MaxItems:
		return fmt.Sprintf("must have at most %d items", k.Want)
	case *kind.MinProperties:
		return fmt.Sprintf("must have at least %d members", k.Want)
	case *kind.MaxProperties:
		return fmt.Sprintf("must have at most %d members", k.Want)
	case *kind.MinContains:
		return fmt.Sprintf("must have at least %d items of the form that is required", k.Want)
	case *kind.MaxContains:
		return fmt.Sprintf("must have at most %d items of the form that is limited", k.Want)
	default:
		return "does not meet the schema"
	}
}

// formatNumber writes a number exactly: whole numbers with all digits, others
// as decimals.
func formatNumber(r *big.Rat) string {
	if r.IsInt() {
		return r.Num().String()
	}

	digits, exact := r.FloatPrec()
	if !exact {
		return r.RatString()
	}
	return r.FloatString(digits)
}

// formatValues lists the first ten values of the schema as JSON.
func formatValues(want []any) string {
	const maxListed = 10
	texts := make([]string, 0, maxListed+1)
	for i, value := range want {
		if i == maxListed {
			texts = append(texts, "…")
			break
		}

		text, err := json.Marshal(value)
		if err != nil {
			return "the values of the schema"
		}
		texts = append(texts, string(text))
	}

	return strings.Join(texts, ", ")
}

package sqlstate

import (
	"encoding/json/jsontext"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/jsonpointer"
)

// maxFields is the number of mistakes that an answer lists.
const maxFields = 32

// numberBits has the number types that jsonb can be cast to, with the size of
// those that are integers.
var numberBits = map[string]int{
	"smallint": 16, "int2": 16, "integer": 32, "int": 32, "int4": 32, "bigint": 64, "int8": 64,
	"numeric": 0, "decimal": 0, "real": 0, "float": 0, "float4": 0, "float8": 0, "double": 0,
}

// Blame returns the fields of the request that explain an error about a value.
// PostgreSQL does not say which expression has failed, so Blame looks at each
// member that the kind's statements read.
func (r Rules) Blame(e *pgconn.PgError, request *txn.Request) (wrong []txn.FieldError) {
	if raised(e) || e.Code != notNull && !strings.HasPrefix(e.Code, "22") {
		return nil
	}

	documents := map[string][]byte{
		sqltext.Payload:     request.Payload,
		sqltext.LocalArg:    request.LocalArg,
		sqltext.SelectorArg: request.SelectorArg,
	}

	for _, f := range r.Fields {
		var pointer jsontext.Pointer
		for _, key := range f.Path {
			pointer = pointer.AppendToken(key)
		}

		var value jsontext.Value // nil: the member is missing
		if parsed, err := jsonpointer.Parse(string(pointer)); err == nil {
			value, _ = parsed.Find(documents[f.Param])
		}

		mistake := txn.FieldError{Pointer: "/" + f.Param + string(pointer), Message: explain(e, f, value)}
		if mistake.Message != "" && len(wrong) < maxFields && !slices.Contains(wrong, mistake) {
			wrong = append(wrong, mistake)
		}
	}

	return wrong
}

const (
	notNull     = "23502"
	invalidText = "22P02"
)

// explain returns why a member causes the error, or "" if it does not. It never
// quotes the value.
func explain(e *pgconn.PgError, f sqltext.Field, value jsontext.Value) string {
	bits, numeric := numberBits[f.Cast]
	kind := value.Kind()
	wrongType := e.Routine == "cannotCastJsonbValue" && !f.Text && value != nil

	switch {
	case e.Code == notNull:
		if (value == nil || kind == 'n') && f.Column == e.ColumnName {
			return "is required and must not be null"
		}
	case wrongType && kind == 'n' && !strings.Contains(e.Message, "null"):
		// From version 18 on, PostgreSQL casts JSON's null to SQL's null.
	case wrongType && numeric && kind != '0':
		return "must be a number"
	case wrongType && (f.Cast == "bool" || f.Cast == "boolean") && kind != 't' && kind != 'f':
		return "must be true or false"
	case e.Code == "22003" && kind == '0' && bits > 0 && !fits(string(value), bits):
		return "is out of range for the type " + f.Cast
	case e.Code == invalidText && f.ViaText && !f.Text && bits > 0 && value != nil && !isInteger(value):
		return "must be an integer, without quotes or a decimal point"
	case e.Code == invalidText && !f.Text && bits > 0 && hasFraction(value):
		return "must be an integer"
	case f.Text && f.Cast != "" && f.Cast != "text" && isQuoted(e, value):
		return "is not valid for the type " + f.Cast
	}

	return ""
}

// isInteger reports whether jsonb prints the value as an integer. It prints as
// many decimals as remain after the exponent: 1.5e1 becomes 15, and 2.0 stays.
func isInteger(value jsontext.Value) bool {
	digits, exponent, _ := strings.Cut(strings.ToLower(string(value)), "e")
	_, decimals, _ := strings.Cut(digits, ".")
	shift, _ := strconv.Atoi(exponent) // 0 if there is none

	return value.Kind() == '0' && len(decimals) <= shift
}

// hasFraction reports whether the value is a number that is not whole.
func hasFraction(value jsontext.Value) bool {
	number, ok := new(big.Rat).SetString(string(value))
	return ok && !number.IsInt()
}

// fits reports whether the number is in the range of an integer type.
func fits(number string, bits int) bool {
	if !strings.ContainsAny(number, ".eE") {
		_, err := strconv.ParseInt(number, 10, bits)
		return err == nil
	}

	value, _ := strconv.ParseFloat(number, 64) // an infinity if the number is too large
	limit := math.Ldexp(1, bits-1)
	return -limit <= math.Round(value) && math.Round(value) < limit
}

// isQuoted reports whether PostgreSQL's message quotes the value.
func isQuoted(e *pgconn.PgError, value jsontext.Value) bool {
	switch value.Kind() {
	case '"':
		text, err := jsontext.AppendUnquote(nil, value)
		return err == nil && strings.Contains(e.Message, `"`+string(text)+`"`)
	case '0', 't', 'f':
		return strings.Contains(e.Message, `"`+string(value)+`"`)
	case '[', '{': // PostgreSQL writes them in its own way
		return strings.Contains(e.Message, `: "`+string(value[:1]))
	}
	return false
}

package input

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/txn"
)

// FilterFields are the names of a filter's fields, in queries and in bodies.
var FilterFields = []string{
	"kind", "state", "delivery", "parked", "scheduled", "topic", "shard_key", "key", "created_after", "created_before",
}

// SetFilter sets a field of the filter. It returns what is wrong with the
// value, or "".
func SetFilter(f *txn.Filter, name, value string) (mistake string) {
	if value == "" {
		return "must not be empty"
	}

	switch name {
	case "state":
		return setOneOf(&f.State, value, txn.StatePrepared, txn.StateCommitted, txn.StateRolledBack)
	case "delivery":
		return setOneOf(&f.Delivery, value, txn.DeliveryNone, txn.DeliveryPending, txn.DeliveryDelivered)
	case "parked":
		f.Parked = new(value == "true")
		return setOneOf(new(string), value, "true", "false")
	case "scheduled":
		f.Scheduled = new(value == "true")
		return setOneOf(new(string), value, "true", "false")
	case "created_after":
		return SetTime(&f.CreatedAfter, value)
	case "created_before":
		return SetTime(&f.CreatedBefore, value)
	}

	texts := map[string]*string{"kind": &f.Kind, "topic": &f.Topic, "shard_key": &f.ShardKey, "key": &f.Key}
	*texts[name] = value

	switch n := utf8.RuneCountInString(value); {
	case !utf8.ValidString(value):
		return "must be UTF-8"
	case strings.ContainsAny(value, "\x00\x01\x02"):
		return "must not contain the characters U+0000, U+0001 or U+0002"
	case n > txn.MaxShardKeyLength:
		return fmt.Sprintf("has %d characters, at most %d are allowed", n, txn.MaxShardKeyLength)
	}

	return ""
}

// setOneOf stores value in *to. It returns an error text unless value is one of
// words.
func setOneOf[W ~string](to *W, value string, words ...W) (mistake string) {
	*to = W(value)
	if slices.Contains(words, *to) {
		return ""
	}

	list := make([]string, len(words))
	for i, word := range words {
		list[i] = string(word)
	}

	return "must be one of " + strings.Join(list, ", ")
}

// rfc3339 matches the format of RFC 3339. Package time alone is too lenient: it
// accepts a one-digit hour and a decimal comma.
var rfc3339 = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$`)

// SetTime parses value into *to, and returns an error text or "". It moves the
// first instant of year 1 by a nanosecond, because the zero time means that the
// filter is not set.
func SetTime(to *time.Time, value string) (mistake string) {
	if err := to.UnmarshalText([]byte(value)); err != nil || !rfc3339.MatchString(value) {
		mistake = "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"
		if strings.Contains(value, " ") {
			mistake += "; in a query, a + has to be written as %2B"
		}
	}

	if to.IsZero() {
		*to = to.Add(1)
	}

	return mistake
}
